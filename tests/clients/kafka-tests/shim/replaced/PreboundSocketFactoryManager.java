package org.apache.kafka.common.test;

import java.net.InetSocketAddress;
import java.nio.channels.ServerSocketChannel;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.kafka.server.ServerSocketFactory;
import vltava.NeedsInternals;
import vltava.Ports;

/** Hands out port numbers instead of bound sockets, which another process could not use. */
public class PreboundSocketFactoryManager implements AutoCloseable {
    /** The ports of a node, by listener name. */
    public record NodePorts(Map<String, Integer> byListener) implements ServerSocketFactory {
        @Override
        public ServerSocketChannel openServerSocket(String listener, InetSocketAddress address, int backlog, int bufferBytes) {
            throw new NeedsInternals("ServerSocketFactory");
        }
    }

    private final Map<Integer, Map<String, Integer>> nodes = new ConcurrentHashMap<>();

    public ServerSocketFactory getOrCreateSocketFactory(int node) {
        return new NodePorts(ports(node));
    }

    public int getOrCreatePortForListener(int node, String listener) {
        return ports(node).computeIfAbsent(listener, name -> Ports.next());
    }

    public void swapPortsForListener(int first, int second, String listener, int firstPort, int secondPort) {
        ports(first).put(listener, secondPort);
        ports(second).put(listener, firstPort);
    }

    @Override
    public void close() {}

    private Map<String, Integer> ports(int node) {
        return nodes.computeIfAbsent(node, id -> new ConcurrentHashMap<>());
    }
}

package vltava;

import java.util.concurrent.atomic.AtomicInteger;

/** Each JVM has its own network namespace, so all ports below the ephemeral range are free. */
public final class Ports {
    private static final AtomicInteger NEXT = new AtomicInteger(13_000);

    private Ports() {}

    public static int next() {
        return NEXT.getAndIncrement();
    }
}

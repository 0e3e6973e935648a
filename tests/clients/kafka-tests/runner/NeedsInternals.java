package vltava;

/** Ends a test that uses a part of Kafka's server which has no equivalent in the protocol. */
public final class NeedsInternals extends Error {
    private static final long serialVersionUID = 1;

    public NeedsInternals(String name) {
        super(name);
    }
}

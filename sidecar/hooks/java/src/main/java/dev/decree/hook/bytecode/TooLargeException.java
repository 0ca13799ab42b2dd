package dev.decree.hook.bytecode;

/** An edit would exceed a limit of the class file format. */
public final class TooLargeException extends RuntimeException {
    private static final long serialVersionUID = 1;

    TooLargeException(String message) {
        super(message);
    }
}

package dev.decree.hook.handlers;

import dev.decree.hook.command.Command;
import dev.decree.hook.command.Conditions;
import dev.decree.hook.command.Scopes;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.IntSupplier;

/**
 * The application's work on one delivery of a command. It ends when the request is complete and none of the server's
 * calls into the application is still in progress, in either order.
 */
public final class Handler {
    /** The handlers that {@linkplain #prolong prolong} a command. */
    private static final Map<Command, Handler> BY_COMMAND = new ConcurrentHashMap<>();

    private final Handlers registry;
    private final Conditions conditions;
    private final long arrivedAt = System.nanoTime();

    private int calls;
    private boolean wasCalled;
    private boolean isComplete;
    private boolean hasEnded;
    private boolean hasFailed;
    /** A command that ends with this handler, or null. */
    private Command command;
    /** Null once the request is complete, so that a server's objects are not kept alive. */
    private IntSupplier clientPort;
    /** The registry's lock guards this. */
    private boolean isReleased;

    Handler(Handlers registry, Conditions conditions, IntSupplier clientPort) {
        this.registry = registry;
        this.conditions = conditions;
        this.clientPort = clientPort;
    }

    /** Keeps a command's handler from ending until the task that runs in this thread returns. */
    public static void includeRunningTask(Command command) {
        Handler handler = BY_COMMAND.get(command);
        if (handler != null && Scopes.runAtExit(handler::exitCall)) {
            handler.enterCall();
        }
    }

    /** Records that the request has completed or failed, or that its connection is closed. It may be repeated. */
    public void complete() {
        synchronized (this) {
            isComplete = true;
            clientPort = null;
            if (calls > 0) {
                return;
            }
        }
        registry.remove(this);
    }

    /** Records that the application has thrown an exception. */
    synchronized void noteFailure() {
        hasFailed = true;
    }

    synchronized boolean hasFailed() {
        return hasFailed;
    }

    /** Makes a command last until this handler ends. */
    public synchronized void prolong(Command prolonged) {
        if (!hasEnded) {
            command = prolonged;
            command.prolong();
            BY_COMMAND.put(command, this);
        }
    }

    synchronized void end() {
        hasEnded = true;
        if (command != null) {
            command.endHandler();
            BY_COMMAND.remove(command);
        }
    }

    synchronized void enterCall() {
        calls++;
        wasCalled = true;
    }

    void exitCall() {
        synchronized (this) {
            calls--;
            if (calls > 0 || !isComplete) {
                return;
            }
        }
        registry.remove(this);
    }

    /** Returns the client's port if only the completion of an asynchronous request is missing, or else 0. */
    int portWhileSuspended() {
        IntSupplier port;
        synchronized (this) {
            port = wasCalled && calls == 0 ? clientPort : null;
        }
        return port == null ? 0 : port.getAsInt();
    }

    String label() {
        return conditions.label();
    }

    long arrivedAt() {
        return arrivedAt;
    }

    boolean blocks(Conditions command) {
        return !isReleased && conditions.conflictsWith(command);
    }

    boolean isReleased() {
        return isReleased;
    }

    void release() {
        isReleased = true;
    }
}

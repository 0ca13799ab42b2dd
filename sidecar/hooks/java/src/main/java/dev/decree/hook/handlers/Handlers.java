package dev.decree.hook.handlers;

import dev.decree.hook.command.Conditions;
import dev.decree.hook.command.Scopes;
import dev.decree.hook.support.Status;
import java.io.File;
import java.util.ArrayList;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.BooleanSupplier;
import java.util.function.IntSupplier;

/** The handlers that have not ended, and the commands that wait for them. */
public final class Handlers {
    /** Maximum number of labels in a response. */
    static final int MAX_LISTED = 16;
    /** Maximum number of tracked handlers. Only an application that leaks requests reaches it. */
    static final int MAX_RUNNING = 4096;

    /**
     * Whether a command may run.
     *
     * @param handler the command's handler, or null if it is refused or not tracked
     * @param blockers the labels of the oldest handlers that block it. It may run if there are none.
     */
    public record Admission(Handler handler, List<String> blockers) {}

    /** A monitor would pin the carrier of a virtual thread that waits. */
    private final ReentrantLock lock = new ReentrantLock();

    private final Condition unblocked = lock.newCondition();
    /** Oldest first. A retry has its own entry, with the same label. */
    private final List<Handler> running = new ArrayList<>();

    private final AbandonedRequests abandoned = new AbandonedRequests();
    private final HandlerTable table;

    /** Returns a registry that also records its handlers in the sidecar's file. */
    public Handlers(File tableFile) {
        table = new HandlerTable(tableFile);
    }

    /**
     * Registers a command's handler, unless other handlers still block it after its wait.
     *
     * @param mayWait whether this thread may block. It is only asked for a blocked command.
     * @param clientPort the TCP port of the request's client, or 0. Any thread may ask until the request completes.
     */
    public Admission admit(Conditions command, BooleanSupplier mayWait, IntSupplier clientPort) {
        Admission admission = admitWithin(0, command, clientPort);
        if (admission.blockers().isEmpty()) {
            return admission;
        }
        abandoned.completeAmong(snapshot());
        return admitWithin(mayWait.getAsBoolean() ? command.waitMillis() : 0, command, clientPort);
    }

    /** Returns the labels of the oldest handlers, including released ones. */
    public List<String> labels() {
        abandoned.completeAmong(snapshot());
        return labelsOf(snapshot());
    }

    void remove(Handler handler) {
        lock.lock();
        try {
            if (running.remove(handler)) {
                handler.end();
                table.recordEnd(handler.label(), handler.hasFailed());
            }
            unblocked.signalAll();
        } finally {
            lock.unlock();
        }
    }

    private Admission admitWithin(long millis, Conditions command, IntSupplier clientPort) {
        lock.lock();
        try {
            if (command.releases()) {
                blockersOf(command).forEach(Handler::release);
                unblocked.signalAll();
            } else if (millis > 0) {
                awaitUnblocked(command, millis);
            }
            List<Handler> blockers = blockersOf(command);
            if (!blockers.isEmpty()) {
                return new Admission(null, labelsOf(blockers));
            }
            return new Admission(command.isTracked() ? register(command, clientPort) : null, List.of());
        } finally {
            lock.unlock();
        }
    }

    private void awaitUnblocked(Conditions command, long millis) {
        // A wait in a scope would follow that command's clock.
        Scopes.suspend();
        try {
            long remaining = TimeUnit.MILLISECONDS.toNanos(millis);
            while (remaining > 0 && !blockersOf(command).isEmpty()) {
                remaining = unblocked.awaitNanos(remaining);
            }
        } catch (InterruptedException error) {
            Thread.currentThread().interrupt();
        } finally {
            Scopes.exit();
        }
    }

    private List<Handler> blockersOf(Conditions command) {
        List<Handler> blockers = new ArrayList<>();
        for (Handler handler : running) {
            if (handler.blocks(command)) {
                blockers.add(handler);
            }
        }
        return blockers;
    }

    private Handler register(Conditions command, IntSupplier clientPort) {
        if (running.size() == MAX_RUNNING) {
            evict();
        }
        Handler handler = new Handler(this, command, clientPort);
        running.add(handler);
        table.recordStart(command);
        return handler;
    }

    /** Forgets the oldest released handler, or else the oldest. */
    private void evict() {
        Status.warnOnce("more than " + MAX_RUNNING + " handlers have not ended, so the hook forgets the oldest. "
                + "Check that the application completes its asynchronous requests.");
        remove(running.stream().filter(Handler::isReleased).findFirst().orElse(running.get(0)));
    }

    private List<Handler> snapshot() {
        lock.lock();
        try {
            return new ArrayList<>(running);
        } finally {
            lock.unlock();
        }
    }

    private static List<String> labelsOf(List<Handler> handlers) {
        Set<String> labels = new LinkedHashSet<>();
        for (int i = 0; i < handlers.size() && labels.size() < MAX_LISTED; i++) {
            labels.add(handlers.get(i).label());
        }
        return new ArrayList<>(labels);
    }
}

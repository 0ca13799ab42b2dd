package dev.decree.hook.clients;

import dev.decree.hook.command.Command;
import dev.decree.hook.command.Scope;
import dev.decree.hook.command.Scopes;
import dev.decree.hook.support.CallStack;

/**
 * The part of a command's work that sends a request. Clients follow redirects on other threads, so they keep this.
 *
 * @param task the value of {@code decree-task}, or null unless the command {@linkplain #recordsAll records all calls}
 */
record Sender(Command command, String task, boolean isTelemetry) {
    /** Returns the sender for the running code, or null outside a command. */
    static Sender current() {
        Scope scope = Scopes.marked();
        if (scope == null || !scope.command().isInLog()) {
            return null;
        }
        String task = Routes.coverEverything(scope.command()) ? scope.entropy().identity() : null;
        return new Sender(scope.command(), task, CallStack.isTelemetry());
    }

    /** Returns whether the rules of generator 8 apply. */
    boolean recordsAll() {
        return task != null;
    }

    Sender asTelemetry() {
        return new Sender(command, task, true);
    }
}

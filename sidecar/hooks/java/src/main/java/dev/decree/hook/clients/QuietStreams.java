package dev.decree.hook.clients;

import dev.decree.hook.command.Scope;
import dev.decree.hook.command.Scopes;
import dev.decree.hook.support.WeakIdentityMap;

/** The streams that may stay silent for ever. A handler must not wait for the task that reads one. */
public final class QuietStreams {
    static final String HEADER = "decree-quiet";

    /** Bodies, and the scopes whose latest stream is quiet. */
    private static final WeakIdentityMap<Boolean> QUIET = new WeakIdentityMap<>();

    private QuietStreams() {}

    /** Returns whether the running code is reading a quiet stream, if it reads this body. */
    public static boolean includes(Object body) {
        Scope scope = Scopes.current();
        return body != null && QUIET.get(body) != null || scope != null && QUIET.get(scope) != null;
    }

    /** Records a response's body. Takes the value of {@link #HEADER}, or null. */
    static void noteBody(Object body, Object header) {
        if (body != null) {
            QUIET.put(body, "1".equals(header) ? Boolean.TRUE : null);
        }
    }

    /** Does the same for a blocking client, whose body the application may get inside other streams. */
    static void noteOpened(Object header) {
        noteBody(Scopes.current(), header);
    }
}

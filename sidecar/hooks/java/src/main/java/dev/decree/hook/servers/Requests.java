package dev.decree.hook.servers;

import dev.decree.hook.command.HookHeader;
import dev.decree.hook.command.Initialization;
import dev.decree.hook.command.MonotonicTime;
import dev.decree.hook.command.Scope;
import dev.decree.hook.command.Scopes;
import dev.decree.hook.support.Status;
import dev.decree.hook.support.WeakIdentityMap;

/**
 * The sidecar's requests that are in progress.
 *
 * <p>Each is known by a server's object that handles one request at a time, such as its connection.
 */
public final class Requests {
    private static final WeakIdentityMap<Scope> COMMANDS = new WeakIdentityMap<>();
    private static final WeakIdentityMap<Reply> REPLIES = new WeakIdentityMap<>();

    private static HookHeader header;

    private Requests() {}

    /** Sets the parser that has the pod's token. */
    public static void trust(HookHeader parser) {
        header = parser;
    }

    /** Records that a request has arrived, with this value of the hook's header or null. */
    static void begin(Object key, Object headerValue) {
        Initialization.onRequest();
        if (!(headerValue instanceof String value)) {
            return;
        }
        Scope scope = header.parseCommand(value);
        if (scope == null && !header.isProbe(value)) {
            return;
        }
        Initialization.endStartup();
        end(key);
        if (Status.hasFailed()) {
            REPLIES.put(key, Reply.REFUSED);
        } else if (scope == null) {
            REPLIES.put(key, Reply.READY);
        } else {
            MonotonicTime.observe(scope);
            COMMANDS.put(key, scope);
        }
    }

    /** Returns the scope of the request, or null unless it is a command. */
    static Scope scope(Object key) {
        return COMMANDS.get(key);
    }

    /** Returns what the hook has to respond, or null if the request is for the application. */
    static Reply reply(Object key) {
        return REPLIES.get(key);
    }

    /** Enters the request's scope, or leaves the current one if it is no command. */
    public static void enter(Object key) {
        Scopes.enter(scope(key));
    }

    /** Records that the response is complete. */
    public static void end(Object key) {
        REPLIES.remove(key);
        Scope scope = COMMANDS.remove(key);
        if (scope != null) {
            scope.command().finish();
        }
    }
}

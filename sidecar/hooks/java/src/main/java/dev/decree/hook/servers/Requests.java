package dev.decree.hook.servers;

import dev.decree.hook.command.Capability;
import dev.decree.hook.command.Command;
import dev.decree.hook.command.Conditions;
import dev.decree.hook.command.HookHeader;
import dev.decree.hook.command.HookHeader.Delivery;
import dev.decree.hook.command.HookHeader.Message;
import dev.decree.hook.command.HookHeader.Probe;
import dev.decree.hook.command.HookHeader.Read;
import dev.decree.hook.command.Initialization;
import dev.decree.hook.command.MonotonicTime;
import dev.decree.hook.command.ReadClock;
import dev.decree.hook.command.Scope;
import dev.decree.hook.command.Scopes;
import dev.decree.hook.handlers.Handler;
import dev.decree.hook.handlers.HandlerCalls;
import dev.decree.hook.handlers.Handlers;
import dev.decree.hook.handlers.Handlers.Admission;
import dev.decree.hook.handlers.ProcessIdentity;
import dev.decree.hook.support.BestEffort;
import dev.decree.hook.support.Status;
import dev.decree.hook.support.WeakIdentityMap;
import java.net.InetSocketAddress;
import java.util.function.BooleanSupplier;
import java.util.function.IntSupplier;
import java.util.function.Supplier;

/**
 * The sidecar's requests that are in progress.
 *
 * <p>Each is known by a server's object that handles one request at a time, such as its connection. A server calls
 * {@link #begin}, then {@link #admit}, and finally {@link #end}. In between, it either sends the {@link #reply} or
 * calls the application.
 */
public final class Requests {
    private static final WeakIdentityMap<Request> REQUESTS = new WeakIdentityMap<>();
    /** The routes header of each request that has not reached {@link #admit}. */
    private static final WeakIdentityMap<String> ROUTES = new WeakIdentityMap<>();

    private static HookHeader header;
    private static Handlers handlers;

    private static final class Request {
        /** The command, until it is admitted or refused. */
        private volatile Delivery pending;

        private volatile Reply reply;
        private volatile Scope scope;
        private volatile Handler handler;
        private volatile ReadClock readClock;
    }

    private Requests() {}

    /** Sets the parser that has the pod's token, and the registry of handlers. */
    public static void configure(HookHeader parser, Handlers registry) {
        header = parser;
        handlers = registry;
    }

    /** Records that a request has arrived, with this value of the hook's header or null. */
    static void begin(Object key, Object headerValue) {
        Initialization.onRequest();
        Message message = headerValue instanceof String value ? header.parse(value) : null;
        if (message == null) {
            return;
        }
        end(key);
        Request request = new Request();
        if (message instanceof Read read) {
            boolean isAccepted = read.process() == null || read.process().equals(ProcessIdentity.CURRENT);
            request.reply = isAccepted ? null : Reply.wrongProcess();
            request.readClock = read.clock();
        } else {
            Initialization.endStartup();
            receive(request, message);
        }
        REQUESTS.put(key, request);
    }

    /** Records the value of the routes header, which may be null. It counts only if the request is a command. */
    static void noteRoutes(Object key, Object headerValue) {
        ROUTES.put(key, (String) headerValue);
    }

    private static void receive(Request request, Message message) {
        if (Status.hasFailed()) {
            request.reply = Reply.unavailable();
        } else if (message instanceof Probe probe) {
            boolean isAnotherRunning = probe.process() != null && ProcessIdentity.isAnotherRunning(probe.process());
            request.reply = Reply.ready(handlers.labels(), isAnotherRunning);
        } else if (message instanceof Delivery delivery) {
            request.pending = delivery;
        }
    }

    /**
     * Gives a command its scope and its handler, or a refusal. It has no effect on other requests, or the second time.
     * See {@link Handlers#admit} for the other parameters.
     *
     * @param requestLine returns the method and the target, and may use {@link BestEffort}
     */
    static void admit(Object key, BooleanSupplier mayWait, IntSupplier clientPort, Supplier<String> requestLine) {
        String routes = ROUTES.remove(key);
        Request request = REQUESTS.get(key);
        Delivery delivery = request == null ? null : request.pending;
        if (delivery == null) {
            return;
        }
        request.pending = null;
        Conditions conditions = delivery.conditions();
        if (conditions != null) {
            if (!ProcessIdentity.accepts(conditions.process())) {
                request.reply = Reply.wrongProcess();
                return;
            }
            Admission admission = handlers.admit(conditions, mayWait, clientPort);
            if (!admission.blockers().isEmpty()) {
                request.reply = Reply.blockedBy(admission.blockers());
                return;
            }
            request.handler = admission.handler();
        }
        Command command = delivery.scope().command();
        command.describe(BestEffort.attempt(requestLine::get, ""), routes);
        if (conditions != null && !conditions.isTracked()) {
            command.detach();
        }
        if (request.handler != null && command.has(Capability.HANDLER_CALLS)) {
            request.handler.prolong(command);
        }
        MonotonicTime.observe(delivery.scope());
        request.scope = delivery.scope();
    }

    /** Returns the scope of the request, or null unless it is an admitted command. */
    static Scope scope(Object key) {
        Request request = REQUESTS.get(key);
        return request == null ? null : request.scope;
    }

    /** Returns the clock of the request, or null unless it is a read that has one. */
    static ReadClock readClock(Object key) {
        Request request = REQUESTS.get(key);
        return request == null ? null : request.readClock;
    }

    /** Returns what the hook has to respond, or null if the request is for the application. */
    static Reply reply(Object key) {
        Request request = REQUESTS.get(key);
        return request == null ? null : request.reply;
    }

    /** Returns the request's handler, or null unless it is tracked. */
    static Handler handler(Object key) {
        Request request = REQUESTS.get(key);
        return request == null ? null : request.handler;
    }

    /** Enters the request's scope, or leaves the current one if it is no command. */
    public static void enter(Object key) {
        Scopes.enterRequest(scope(key), readClock(key));
    }

    /** Begins one of the {@link HandlerCalls} for the request. */
    public static void enterCall(Object key) {
        HandlerCalls.enter(handler(key));
    }

    /** Records that the connection is closed. The request keeps its scope, as the application may still be running. */
    public static void disconnect(Object key) {
        Handler handler = handler(key);
        if (handler != null) {
            handler.complete();
        }
    }

    /** Records that the response is complete. */
    public static void end(Object key) {
        Handler handler = detach(key);
        if (handler != null) {
            handler.complete();
        }
    }

    /** Does the same, but leaves it to the caller to complete the handler. Returns that, or null. */
    static Handler detach(Object key) {
        Request request = REQUESTS.remove(key);
        if (request == null) {
            return null;
        }
        if (request.scope != null) {
            request.scope.command().finish();
        }
        return request.handler;
    }

    /** Returns the port of a TCP address, or 0 for anything else. */
    static int portOf(Object address) {
        return address instanceof InetSocketAddress socket ? socket.getPort() : 0;
    }
}

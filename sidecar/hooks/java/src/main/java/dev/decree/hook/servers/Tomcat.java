package dev.decree.hook.servers;

import static dev.decree.hook.bytecode.Advice.before;
import static dev.decree.hook.bytecode.Advice.skipIf;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.THIS;
import static dev.decree.hook.bytecode.Operand.argument;
import static dev.decree.hook.bytecode.Rule.rule;
import static dev.decree.hook.command.Scopes.scoped;
import static dev.decree.hook.handlers.HandlerCalls.inHandler;
import static dev.decree.hook.handlers.HandlerCalls.notingFailure;

import dev.decree.hook.bytecode.Advice;
import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.command.HookHeader;
import dev.decree.hook.jdk.Tasks;
import dev.decree.hook.support.BestEffort;
import dev.decree.hook.support.Reflect;
import dev.decree.hook.support.WeakIdentityMap;
import java.lang.reflect.InvocationHandler;
import java.lang.reflect.Proxy;
import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.atomic.AtomicReference;

/**
 * Tomcat 9 to 11. Requests are known by their {@code org.apache.coyote.Request}, which Tomcat reuses.
 *
 * <p>A handler lasts until Tomcat recycles that object: after all valves and filters have returned, and after the
 * listeners of an asynchronous request.
 */
public final class Tomcat {
    private static final String ADAPTER = "org/apache/catalina/connector/CoyoteAdapter";
    private static final String ASYNC_CONTEXT = "org/apache/catalina/core/AsyncContextImpl";

    /** The client's port of each request that has become asynchronous. Only the request's own thread may ask Tomcat. */
    private static final WeakIdentityMap<Integer> CLIENT_PORTS = new WeakIdentityMap<>();

    private Tomcat() {}

    public static List<Rule> rules() {
        Advice inRequest = scoped(call(Requests.class, "enter", argument(0)));
        Advice inCall = inHandler(call(Requests.class, "enterCall", argument(0)));
        return List.of(
                rule(
                        ADAPTER,
                        "service(Request, Response)",
                        skipIf(call(Tomcat.class, "intercept", argument(0), argument(1))),
                        inCall,
                        inRequest),
                rule(ADAPTER, "asyncDispatch(..)", inCall, inRequest),
                rule("org/apache/catalina/core/ApplicationFilterChain", "doFilter(..)", notingFailure())
                        .optional(),
                rule("org/apache/coyote/Request", "recycle()", before(call(Requests.class, "end", THIS))),
                rule(ASYNC_CONTEXT, "<init>(Request)", before(call(Tomcat.class, "notePort", argument(0))))
                        .optional(),
                rule(ASYNC_CONTEXT, "start(Runnable)", Tasks.BIND_RUNNABLE));
    }

    /** Removes the hook's headers, and returns whether the hook has responded. */
    public static boolean intercept(Object request, Object response) {
        Object headers = Reflect.call(request, "getMimeHeaders");
        CLIENT_PORTS.remove(request);
        Requests.begin(request, take(headers, HookHeader.NAME));
        Requests.noteRoutes(request, take(headers, HookHeader.ROUTES));
        Requests.admit(
                request,
                () -> true,
                () -> Objects.requireNonNullElse(CLIENT_PORTS.get(request), 0),
                () -> requestLine(request));
        Reply reply = Requests.reply(request);
        if (reply != null) {
            if (reply.isRefusal()) {
                discardBody(request);
            }
            reply.setOn(response);
        }
        return reply != null;
    }

    private static Object take(Object headers, String name) {
        Object value = Reflect.call(headers, "getHeader", name);
        if (value != null) {
            Reflect.call(headers, "removeHeader", name);
        }
        return value;
    }

    /** Reads the target's bytes. Some versions would not decode a target that has been converted to a string. */
    private static String requestLine(Object request) {
        Object method = BestEffort.call(request, BestEffort.has(request, "getMethod") ? "getMethod" : "method");
        return method + " " + BestEffort.get(request, "requestURI", "getByteChunk");
    }

    /** Takes the servlet request, which wraps the one that the hook knows. */
    public static void notePort(Object servletRequest) {
        Object request = Reflect.call(servletRequest, "getCoyoteRequest");
        if (Requests.handler(request) != null) {
            // This fills in the wrapped request, whose port no valve replaces with a forwarded one.
            Reflect.call(servletRequest, "getRemotePort");
            CLIENT_PORTS.put(request, (Integer) Reflect.call(request, "getRemotePort"));
        }
    }

    /** Tomcat itself discards at most 2 MiB, and nothing after a 503. */
    private static void discardBody(Object request) {
        Object sink = newSink(request);
        try {
            int count;
            do {
                count = (Integer) Reflect.call(request, "doRead", sink);
            } while (count >= 0);
        } catch (IllegalStateException ignored) {
            // The connection has failed, which Tomcat finds out when it responds.
        }
    }

    /** Returns an {@code ApplicationBufferHandler} that only holds the buffer which Tomcat last gave it. */
    private static Object newSink(Object request) {
        Class<?> type = Arrays.stream(request.getClass().getMethods())
                .filter(method -> method.getName().equals("doRead"))
                .map(method -> method.getParameterTypes()[0])
                .filter(Class::isInterface)
                .findFirst()
                .orElseThrow();
        AtomicReference<Object> buffer = new AtomicReference<>(ByteBuffer.allocate(0));
        InvocationHandler holder = (proxy, method, arguments) -> {
            if (method.getName().equals("setByteBuffer")) {
                buffer.set(arguments[0]);
            }
            return buffer.get();
        };
        return Proxy.newProxyInstance(type.getClassLoader(), new Class<?>[] {type}, holder);
    }
}

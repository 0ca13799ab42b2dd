package dev.decree.hook.servers;

import static dev.decree.hook.bytecode.Advice.before;
import static dev.decree.hook.bytecode.Advice.skipIf;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.THIS;
import static dev.decree.hook.bytecode.Operand.argument;
import static dev.decree.hook.bytecode.Rule.rule;
import static dev.decree.hook.command.Scopes.scoped;

import dev.decree.hook.bytecode.Advice;
import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.command.HookHeader;
import dev.decree.hook.jdk.Tasks;
import dev.decree.hook.support.Reflect;
import java.util.List;

/** Tomcat 9 to 11. Requests are known by their {@code org.apache.coyote.Request}, which Tomcat reuses. */
public final class Tomcat {
    private static final String ADAPTER = "org/apache/catalina/connector/CoyoteAdapter";

    private Tomcat() {}

    public static List<Rule> rules() {
        Advice inRequest = scoped(call(Requests.class, "enter", argument(0)));
        return List.of(
                rule(
                        ADAPTER,
                        "service(Request, Response)",
                        skipIf(call(Tomcat.class, "intercept", argument(0), argument(1))),
                        inRequest),
                rule(ADAPTER, "asyncDispatch(..)", inRequest),
                rule("org/apache/coyote/Request", "recycle()", before(call(Requests.class, "end", THIS))),
                rule("org/apache/catalina/core/AsyncContextImpl", "start(Runnable)", Tasks.BIND_RUNNABLE));
    }

    /** Removes the header, and returns whether the hook has responded. */
    public static boolean intercept(Object request, Object response) {
        Object headers = Reflect.call(request, "getMimeHeaders");
        Object value = Reflect.call(headers, "getHeader", HookHeader.NAME);
        if (value != null) {
            Reflect.call(headers, "removeHeader", HookHeader.NAME);
        }
        Requests.begin(request, value);
        Reply reply = Requests.reply(request);
        if (reply != null) {
            reply.setOn(response);
        }
        return reply != null;
    }
}

package dev.decree.hook.libraries;

import static dev.decree.hook.bytecode.Advice.replaceResult;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Rule.rule;

import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.command.Scope;
import dev.decree.hook.command.Scopes;
import java.util.List;

/**
 * The request IDs of Spring WebFlux, which Spring Boot puts into the body of each error. They derive from the
 * connection, so a command gets its position instead.
 */
public final class WebFlux {
    private static final String REQUEST = "org/springframework/http/server/reactive/AbstractServerHttpRequest";

    private WebFlux() {}

    public static List<Rule> rules() {
        return List.of(rule(REQUEST, "getId()", replaceResult(call(WebFlux.class, "requestId"))));
    }

    public static String requestId(String real) {
        Scope scope = Scopes.current();
        return scope == null ? real : "command-" + scope.command().position();
    }
}

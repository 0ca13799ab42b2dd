package dev.decree.hook.libraries;

import static dev.decree.hook.bytecode.Advice.before;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.argument;
import static dev.decree.hook.bytecode.Rule.rule;

import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.clients.QuietStreams;
import dev.decree.hook.command.Capability;
import dev.decree.hook.command.Scope;
import dev.decree.hook.command.Scopes;
import dev.decree.hook.handlers.Handler;
import java.util.List;

/**
 * Makes the task in which LangChain4j reads a stream a part of the command's handler.
 *
 * <p>If the stream breaks, that task first calls {@code onError}, after which the application ends its response.
 * It then adds the partial answer to the chat memory. The next command would race with that. A quiet
 * stream may never end, so its task is left out.
 */
public final class LangChain4j {
    private static final String PARSER = "dev/langchain4j/http/client/sse/DefaultServerSentEventParser";

    private LangChain4j() {}

    public static List<Rule> rules() {
        return List.of(rule(PARSER, "parse(..)", before(call(LangChain4j.class, "joinHandler", argument(0)))));
    }

    public static void joinHandler(Object stream) {
        Scope scope = Scopes.currentWith(Capability.STREAMS);
        if (scope != null && !QuietStreams.includes(stream)) {
            Handler.includeRunningTask(scope.command());
        }
    }
}

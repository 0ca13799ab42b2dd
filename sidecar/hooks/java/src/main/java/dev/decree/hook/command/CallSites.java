package dev.decree.hook.command;

import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.METHOD_NAME;

import dev.decree.hook.bytecode.CallSiteEdit;
import dev.decree.hook.bytecode.Edit;
import java.util.List;

/**
 * Makes the application state its method's name when it calls a generator or a clock directly. That spares
 * {@link Caller#find} the inspection of the stack, which would be most of what the hook adds to a request.
 */
public final class CallSites {
    private static final List<String> CALLEES = List.of(
            "java/lang/Math.random",
            "java/security/SecureRandom.next",
            "java/time/.now",
            "java/time/Clock.instant",
            "java/time/Clock.millis",
            "java/util/Date.<init>()",
            "java/util/Random.next",
            "java/util/SplittableRandom.next",
            "java/util/UUID.randomUUID",
            "java/util/concurrent/ThreadLocalRandom.next",
            "java/util/random/.next");

    private CallSites() {}

    public static Edit applicationEdit() {
        return new CallSiteEdit(CALLEES, call(CallSites.class, "enter", METHOD_NAME), call(CallSites.class, "exit"));
    }

    public static void enter(String method) {
        Scopes.setCallSite(method);
    }

    public static void exit() {
        Scopes.setCallSite(null);
    }
}

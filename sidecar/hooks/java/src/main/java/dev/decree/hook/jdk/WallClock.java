package dev.decree.hook.jdk;

import static dev.decree.hook.bytecode.Advice.replaceResult;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Rule.rule;

import dev.decree.hook.bytecode.Edit;
import dev.decree.hook.bytecode.Redirect;
import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.command.Caller;
import dev.decree.hook.command.ReadClock;
import dev.decree.hook.command.Scope;
import dev.decree.hook.command.Scopes;
import java.time.Instant;
import java.util.List;

/**
 * Makes the wall clock show a command's log time, or the time of a read.
 *
 * <p>{@code System.currentTimeMillis} is native, so the hook redirects its callers.
 */
public final class WallClock {
    private static final String SYSTEM = "java/lang/System";
    private static final String CURRENT_TIME_MILLIS = "currentTimeMillis";

    private WallClock() {}

    public static Edit applicationEdit() {
        return Redirect.staticMethod(SYSTEM, CURRENT_TIME_MILLIS, WallClock.class, "millis");
    }

    public static List<Rule> rules() {
        Edit forCaller = Redirect.staticMethod(SYSTEM, CURRENT_TIME_MILLIS, WallClock.class, "millisForCaller");
        return List.of(
                rule("java/time/Clock", "currentInstant()", replaceResult(call(WallClock.class, "instantForCaller"))),
                rule("java/time/Clock$SystemClock", forCaller),
                rule("java/time/Clock$SystemInstantSource", forCaller),
                rule("java/util/Date", forCaller),
                rule("java/util/GregorianCalendar", forCaller),
                rule("java/util/JapaneseImperialCalendar", forCaller),
                rule("sun/util/locale/provider/CalendarProviderImpl", forCaller),
                rule("java/util/zip/ZipOutputStream", forCaller).optional());
    }

    /** Replaces {@code System.currentTimeMillis} in the application. */
    public static long millis() {
        Scope scope = Scopes.current();
        if (scope != null) {
            return scope.clock().read();
        }
        ReadClock read = Scopes.readClock();
        return read == null ? System.currentTimeMillis() : read.read();
    }

    /** Replaces it in the JDK's classes, which servers and tracers also use. */
    public static long millisForCaller() {
        return hasRealClock() ? System.currentTimeMillis() : millis();
    }

    public static Instant instantForCaller(Instant real) {
        return hasRealClock() ? real : Instant.ofEpochMilli(millis());
    }

    private static boolean hasRealClock() {
        return Scopes.current() == null && Scopes.readClock() == null
                || Caller.find().isInfrastructure();
    }
}

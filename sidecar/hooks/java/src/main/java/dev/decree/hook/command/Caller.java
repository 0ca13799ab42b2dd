package dev.decree.hook.command;

import java.lang.StackWalker.StackFrame;
import java.util.Iterator;
import java.util.Set;
import java.util.concurrent.ForkJoinTask;
import java.util.stream.Stream;

/**
 * The method that asks for a value or starts a task: the nearest one on the stack that is not an
 * {@linkplain Role#INTERMEDIARY intermediary}.
 *
 * @param name such as {@code shop.Orders.create}. It omits the numbers that compilers give to lambdas and anonymous
 *     classes, because unrelated edits change those.
 */
public record Caller(String name, Role role) {
    /** Stands for a task that consists only of intermediaries, such as {@code UUID::randomUUID}. */
    private static final Caller TASK = new Caller("", Role.APPLICATION);

    private static final int USUAL_DEPTH = 12;
    private static final StackWalker WALKER =
            StackWalker.getInstance(Set.of(StackWalker.Option.RETAIN_CLASS_REFERENCE), USUAL_DEPTH);

    /** For each class, its role and the start of its methods' names. */
    private static final ClassValue<Caller> CLASSES = new ClassValue<>() {
        @Override
        protected Caller computeValue(Class<?> type) {
            return new Caller(
                    withoutNumbers(type.getName()).concat("."),
                    Role.of(type.getName().replace('.', '/')));
        }
    };

    private static final ClassValue<Caller> CLASSES_WITH_GROOVY = new ClassValue<>() {
        @Override
        protected Caller computeValue(Class<?> type) {
            Caller original = CLASSES.get(type);
            Role role = Groovy.isRuntime(type.getName()) ? Role.INTERMEDIARY : original.role;
            return new Caller(Groovy.withoutScriptNumber(original.name), role);
        }
    };

    /** Finds the caller. Unless it is one of the {@link CallSites}, that takes several microseconds. */
    public static Caller find() {
        String callSite = Scopes.callSite();
        if (callSite == null) {
            return WALKER.walk(Caller::nearest);
        }
        String name = withoutNumbers(callSite);
        return new Caller(
                Scopes.has(Capability.GROOVY_CALLERS) ? Groovy.withoutScriptNumber(name) : name, Role.APPLICATION);
    }

    /** Finds the nearest method outside the JDK and the hook, whatever its role. */
    public static Caller findOutsideJdk() {
        return WALKER.walk(
                frames -> nearest(frames.filter(frame -> !frame.getClassName().startsWith("java."))));
    }

    /** Returns whether the caller gets the real clock and real randomness. */
    public boolean isInfrastructure() {
        return role == Role.INFRASTRUCTURE;
    }

    private static Caller nearest(Stream<StackFrame> stack) {
        ClassValue<Caller> classes = Scopes.has(Capability.GROOVY_CALLERS) ? CLASSES_WITH_GROOVY : CLASSES;
        Iterator<StackFrame> frames = stack.iterator();
        while (frames.hasNext()) {
            StackFrame frame = frames.next();
            if (beginsTask(frame)) {
                break;
            }
            Caller type = classes.get(frame.getDeclaringClass());
            if (type.role != Role.INTERMEDIARY) {
                return new Caller(type.name.concat(withoutNumbers(frame.getMethodName())), type.role);
            }
        }
        return TASK;
    }

    /** What lies below a task on the stack depends on which thread has taken it. */
    private static boolean beginsTask(StackFrame frame) {
        Class<?> type = frame.getDeclaringClass();
        return type == Scoped.class
                || type == ForkJoinTask.class && frame.getMethodName().equals("doExec");
    }

    /** Returns a name for a class that is the same in all replicas. That of a lambda's own class has an address. */
    public static String nameOf(Class<?> type) {
        return withoutNumbers((type.isHidden() ? type.getNestHost() : type).getName());
    }

    /** Removes the digits after each dollar sign. */
    static String withoutNumbers(String name) {
        if (name.indexOf('$') < 0) {
            return name;
        }
        StringBuilder result = new StringBuilder();
        boolean isAfterDollar = false;
        for (char character : name.toCharArray()) {
            if (!isAfterDollar || !Character.isDigit(character)) {
                result.append(character);
                isAfterDollar = character == '$';
            }
        }
        return result.toString();
    }
}

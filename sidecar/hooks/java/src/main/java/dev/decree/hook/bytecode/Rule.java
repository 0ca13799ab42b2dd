package dev.decree.hook.bytecode;

/**
 * An edit to one class.
 *
 * @param className the internal name. Unless the class is in the JDK, a shaded copy in another package also matches.
 * @param isRequired whether the hook fails if the class is loaded and the edit finds nothing
 * @param isBestEffort see {@link #bestEffort}
 */
public record Rule(String className, Edit edit, boolean isRequired, boolean isBestEffort) {
    /** Returns a required rule that adds advice to methods. See {@link MethodEdit}. */
    public static Rule rule(String className, String methods, Advice... advice) {
        return rule(className, new MethodEdit(methods, advice));
    }

    /** Returns a required rule. */
    public static Rule rule(String className, Edit edit) {
        return new Rule(className, edit, true, false);
    }

    /** Returns an {@linkplain #optional optional} rule that adds advice to methods. */
    public static Rule optionalRule(String className, String methods, Advice... advice) {
        return rule(className, methods, advice).optional();
    }

    /** Returns a {@linkplain #bestEffort best-effort} rule that adds advice to methods. */
    public static Rule bestEffortRule(String className, String methods, Advice... advice) {
        return rule(className, methods, advice).bestEffort();
    }

    /** Returns this rule for something that only some versions of the class have. */
    public Rule optional() {
        return new Rule(className, edit, false, isBestEffort);
    }

    /**
     * Returns this rule for a feature that the application can run without. If one such rule of a class fails, the
     * class gets none of them, and the hook only warns.
     */
    public Rule bestEffort() {
        return new Rule(className, edit, isRequired, true);
    }

    /** Returns whether the rule is for the class with this internal name. */
    public boolean matches(String name) {
        return name.equals(className) || !isForJdk() && name.endsWith("/".concat(className));
    }

    private boolean isForJdk() {
        return className.startsWith("java/") || className.startsWith("jdk/") || className.startsWith("sun/");
    }
}

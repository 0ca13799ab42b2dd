package dev.decree.hook.bytecode;

/**
 * An edit to one class.
 *
 * @param className the internal name. Unless the class is in the JDK, a shaded copy in another package also matches.
 * @param isRequired whether the hook fails if the class is loaded and the edit finds nothing
 */
public record Rule(String className, Edit edit, boolean isRequired) {
    /** Returns a required rule that adds advice to methods. See {@link MethodEdit}. */
    public static Rule rule(String className, String methods, Advice... advice) {
        return rule(className, new MethodEdit(methods, advice));
    }

    /** Returns a required rule. */
    public static Rule rule(String className, Edit edit) {
        return new Rule(className, edit, true);
    }

    /** Returns an {@linkplain #optional optional} rule that adds advice to methods. */
    public static Rule optionalRule(String className, String methods, Advice... advice) {
        return rule(className, methods, advice).optional();
    }

    /** Returns this rule for something that only some versions of the class have. */
    public Rule optional() {
        return new Rule(className, edit, false);
    }

    /** Returns whether the rule is for the class with this internal name. */
    public boolean matches(String name) {
        return name.equals(className) || !isForJdk() && name.endsWith("/".concat(className));
    }

    private boolean isForJdk() {
        return className.startsWith("java/") || className.startsWith("jdk/") || className.startsWith("sun/");
    }
}

package dev.decree.hook.bytecode;

import java.util.Collections;

/**
 * Reports calls of a static {@code void name(long)} in any class but the one that is known to declare it.
 *
 * <p>A call of an inherited method names the subclass. While the caller loads, the hook cannot tell what that class
 * extends, so it leaves the decision to run time.
 */
public final class StaticCallEdit implements Edit {
    /** The version of Java 5, before which code cannot load a class as a constant. */
    private static final int FIRST_VERSION = 49;

    private final String declaringClass;
    private final String name;
    private final Call after;

    /** Takes a call without operands. After each return, it gets the argument and the class that the caller names. */
    public StaticCallEdit(String declaringClass, String name, Call after) {
        this.declaringClass = declaringClass;
        this.name = name;
        this.after = after;
    }

    @Override
    public boolean applyTo(ClassFile file) {
        if (file.majorVersion() < FIRST_VERSION) {
            return false;
        }
        boolean found = false;
        for (int reference : file.pool().findReferences(name, "(J)V")) {
            String owner = file.pool().ownerName(reference);
            for (MethodInfo method : file.methods()) {
                if (!owner.equals(declaringClass) && method.code().callsStatic(reference)) {
                    surround(method, reference, owner);
                    found = true;
                }
            }
        }
        return found;
    }

    private void surround(MethodInfo method, int reference, String owner) {
        Snippet keepArgument = new Snippet(method);
        keepArgument.duplicateLong();
        Snippet report = new Snippet(method);
        report.loadClass(owner);
        after.emit(report);
        method.code().surroundCalls(Collections.singleton(reference), keepArgument, report);
    }

    @Override
    public String toString() {
        return "call of an inherited " + name;
    }
}

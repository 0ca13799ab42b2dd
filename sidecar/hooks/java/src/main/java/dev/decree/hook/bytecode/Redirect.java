package dev.decree.hook.bytecode;

import java.util.ArrayList;
import java.util.List;

/** Makes a class use a member of the hook in place of another class's. It also works for native methods. */
public final class Redirect implements Edit {
    private record Replacement(Member original, Member target) {}

    private final List<Replacement> replacements;
    private final boolean hasReceiver;

    private Redirect(List<Replacement> replacements, boolean hasReceiver) {
        this.replacements = replacements;
        this.hasReceiver = hasReceiver;
    }

    /** Redirects reads of a static field to the field of the same name in {@code hook}. */
    public static Redirect staticField(String owner, String name, Class<?> type, Class<?> hook) {
        Member original = new Member(owner, name, type.descriptorString());
        Member target = new Member(Member.internalName(hook), name, type.descriptorString());
        return new Redirect(List.of(new Replacement(original, target)), false);
    }

    /** Redirects calls and method references, for each overload that the hook's method has. */
    public static Redirect staticMethod(String owner, String name, Class<?> hook, String hookMethod) {
        List<Replacement> replacements = new ArrayList<>();
        for (Member target : Member.staticMethods(hook, hookMethod)) {
            replacements.add(new Replacement(new Member(owner, name, target.descriptor()), target));
        }
        return new Redirect(replacements, false);
    }

    /** Redirects calls to a static method of the hook, whose first parameter is the receiver. */
    public static Redirect instanceMethod(String owner, String name, Class<?> hook, String hookMethod) {
        List<Replacement> replacements = new ArrayList<>();
        for (Member target : Member.staticMethods(hook, hookMethod)) {
            int receiverEnd = target.descriptor().indexOf(';') + 1;
            String descriptor = "(".concat(target.descriptor().substring(receiverEnd));
            replacements.add(new Replacement(new Member(owner, name, descriptor), target));
        }
        return new Redirect(replacements, true);
    }

    @Override
    public boolean applyTo(ClassFile file) {
        boolean found = false;
        for (Replacement replacement : replacements) {
            for (int reference : file.pool().findReferences(replacement.original())) {
                found = true;
                redirect(file, reference, replacement.target());
            }
        }
        return found;
    }

    private void redirect(ClassFile file, int reference, Member target) {
        if (!hasReceiver) {
            file.pool().redirect(reference, target);
            return;
        }
        int staticMethod = file.pool().addMethod(target);
        for (MethodInfo method : file.methods()) {
            method.code().replaceCalls(reference, staticMethod);
        }
    }

    @Override
    public String toString() {
        Member original = replacements.get(0).original();
        return "use of " + original.owner().replace('/', '.') + "." + original.name();
    }
}

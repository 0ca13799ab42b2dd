package dev.decree.hook.bytecode;

import java.util.List;

/** A call from an edited method to a public static method of the hook. */
public final class Call {
    private final Member target;
    private final List<Operand> operands;

    private Call(Member target, List<Operand> operands) {
        this.target = target;
        this.operands = operands;
    }

    /**
     * Describes a call. The hook cannot see the classes of libraries, so the target takes those as {@code Object}.
     *
     * @throws IllegalArgumentException unless {@code owner} has exactly one public static method of that name
     */
    public static Call call(Class<?> owner, String name, Operand... operands) {
        List<Member> targets = Member.staticMethods(owner, name);
        if (targets.size() > 1) {
            throw new IllegalArgumentException(owner.getName() + " overloads " + name);
        }
        return new Call(targets.get(0), List.of(operands));
    }

    void emit(Snippet snippet) {
        for (Operand operand : operands) {
            operand.load(snippet);
        }
        snippet.invoke(target);
    }

    /** Emits the call, and casts its result. */
    void emit(Snippet snippet, Type wanted) {
        emit(snippet);
        if (wanted.isReference()
                && !wanted.descriptor().equals(target.returnType().descriptor())) {
            snippet.cast(wanted);
        }
    }
}

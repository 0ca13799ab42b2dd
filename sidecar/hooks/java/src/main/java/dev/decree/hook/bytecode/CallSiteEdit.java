package dev.decree.hook.bytecode;

import java.util.Arrays;
import java.util.List;
import java.util.Set;

/** Adds calls of the hook before and after each call of certain methods. */
public final class CallSiteEdit implements Edit {
    private final Member[] patterns;
    private final Call before;
    private final Call after;

    /**
     * Describes the edit.
     *
     * @param callees patterns such as {@code java/util/Random.next} or {@code java/util/Date.<init>()}. The class, the
     *     method and the descriptor each match as a prefix. The method must not be empty.
     * @param after is skipped if the callee throws
     */
    public CallSiteEdit(List<String> callees, Call before, Call after) {
        patterns = new Member[callees.size()];
        for (int i = 0; i < patterns.length; i++) {
            patterns[i] = parse(callees.get(i));
        }
        this.before = before;
        this.after = after;
    }

    private static Member parse(String callee) {
        int dot = callee.indexOf('.');
        int descriptor = callee.contains("(") ? callee.indexOf('(') : callee.length();
        return new Member(
                callee.substring(0, dot), callee.substring(dot + 1, descriptor), callee.substring(descriptor));
    }

    @Override
    public boolean applyTo(ClassFile file) {
        Set<Integer> callees = file.pool().findReferencesByPrefix(patterns);
        if (callees.isEmpty()) {
            return false;
        }
        for (MethodInfo method : file.methods()) {
            if (method.code().callsAny(callees)) {
                method.code().surroundCalls(callees, assemble(before, method), assemble(after, method));
            }
        }
        return true;
    }

    private static Snippet assemble(Call call, MethodInfo method) {
        Snippet snippet = new Snippet(method);
        call.emit(snippet);
        return snippet;
    }

    @Override
    public String toString() {
        return "call of " + Arrays.toString(patterns);
    }
}

package dev.decree.hook.command;

import java.util.List;
import java.util.regex.Pattern;

/** Makes a Groovy script's {@link Caller} independent of what its process has run before, from generator 5 on. */
final class Groovy {
    private static final List<String> RUNTIME = List.of("groovy.lang.", "org.apache.groovy.", "org.codehaus.groovy.");
    private static final Pattern SCRIPT_NUMBER = Pattern.compile("(?<=\\b[sS]cript)\\d+(?=[.$])");

    private Groovy() {}

    /** The runtime is on the stack for a script's first 10,000 calls of a method. It then links the call directly. */
    static boolean isRuntime(String className) {
        for (String prefix : RUNTIME) {
            if (className.startsWith(prefix)) {
                return true;
            }
        }
        return false;
    }

    /** Removes the counter from a name such as {@code Script12.run}, which Groovy gives to a script without a file. */
    static String withoutScriptNumber(String name) {
        return name.contains("cript") ? SCRIPT_NUMBER.matcher(name).replaceFirst("") : name;
    }
}

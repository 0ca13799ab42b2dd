package dev.decree.hook;

import dev.decree.hook.bytecode.ClassFile;
import dev.decree.hook.bytecode.Edit;
import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.libraries.Uncovered;
import dev.decree.hook.support.Status;
import java.lang.instrument.ClassFileTransformer;
import java.security.ProtectionDomain;

/**
 * Applies the rules to each class that loads. The JVM ignores a transformer's exceptions, so this reports them itself.
 *
 * <p>It runs while the JDK's own classes load. Linking a lambda or a {@code +} on strings loads many more, which the
 * JVM would not transform. This class and the editor therefore use those only to report an error.
 */
final class Transformer implements ClassFileTransformer {
    private static final String HOOK_PACKAGE = "dev/decree/hook/";

    private final Rules rules;
    private final Uncovered uncovered = new Uncovered();
    private final ClassLoader platformLoader = ClassLoader.getPlatformClassLoader();

    Transformer(Rules rules) {
        this.rules = rules;
    }

    @Override
    public byte[] transform(
            ClassLoader loader, String name, Class<?> redefined, ProtectionDomain domain, byte[] bytes) {
        if (name != null && name.startsWith(HOOK_PACKAGE)) {
            return null;
        }
        uncovered.warnIfListed(name);
        try {
            ClassFile file = withBestEffortRules(bytes);
            edit(file, loader == null || loader == platformLoader);
            return file.isEdited() ? file.toBytes() : null;
        } catch (RuntimeException | LinkageError error) {
            reportUnchanged(name == null ? "without a name" : name, error);
            return null;
        }
    }

    /** Parses a class, and applies all of its best-effort rules or none. */
    private ClassFile withBestEffortRules(byte[] bytes) {
        ClassFile file = new ClassFile(bytes);
        try {
            applyRules(file, true);
            return file;
        } catch (RuntimeException error) {
            Status.warn("the hook may not route, stream or report calls with this version of "
                    + file.name().replace('/', '.') + ": " + error.getMessage());
            return new ClassFile(bytes);
        }
    }

    private void edit(ClassFile file, boolean isInJdk) {
        applyRules(file, false);
        for (Edit edit : rules.generalEdits(file.name(), isInJdk)) {
            edit.applyTo(file);
        }
    }

    private void applyRules(ClassFile file, boolean isBestEffort) {
        for (Rule rule : rules.forClass(file.name())) {
            if (rule.isBestEffort() == isBestEffort && !rule.edit().applyTo(file) && rule.isRequired()) {
                throw new IllegalArgumentException("it has no " + rule.edit());
            }
        }
    }

    private void reportUnchanged(String name, Throwable error) {
        String className = name.replace('/', '.');
        String cause = error.getMessage() == null ? error.toString() : error.getMessage();
        if (isNeeded(name)) {
            Status.fail("The Java hook does not support this version of " + className + ": " + cause + ".");
        } else {
            Status.warn("the hook left the class " + className + " unchanged: " + cause);
        }
    }

    /** A shaded copy is often some driver's private one. If it is the application's server, the probe still fails. */
    private boolean isNeeded(String name) {
        for (Rule rule : rules.forClass(name)) {
            if (rule.className().equals(name) && !rule.isBestEffort()) {
                return true;
            }
        }
        return false;
    }
}

package dev.decree.trials.support;

import static dev.decree.hook.bytecode.Advice.after;
import static dev.decree.hook.bytecode.Advice.around;
import static dev.decree.hook.bytecode.Advice.skipIf;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.CLASS_NAME;
import static dev.decree.hook.bytecode.Operand.METHOD_NAME;

import dev.decree.hook.bytecode.Advice;
import dev.decree.hook.bytecode.Call;
import dev.decree.hook.bytecode.CallSiteEdit;
import dev.decree.hook.bytecode.ClassFile;
import dev.decree.hook.bytecode.Edit;
import dev.decree.hook.bytecode.MethodInfo;
import dev.decree.hook.bytecode.TooLargeException;
import java.io.IOException;
import java.io.InputStream;
import java.lang.instrument.ClassFileTransformer;
import java.lang.instrument.Instrumentation;
import java.lang.instrument.UnmodifiableClassException;
import java.net.URI;
import java.net.URL;
import java.net.URLClassLoader;
import java.nio.file.FileSystems;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.ProtectionDomain;
import java.util.ArrayList;
import java.util.List;
import java.util.Queue;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.jar.JarFile;
import java.util.stream.Stream;
import java.util.zip.ZipEntry;

/**
 * An agent that adds advice to every method of every class and to many of its calls, and a program that has the JVM
 * verify the results. It also runs on them, because the JDK's own classes are edited.
 */
public final class EditEverything implements ClassFileTransformer {
    private static final Call NOTHING = call(EditEverything.class, "nothing");
    private static final Advice AROUND = around(call(EditEverything.class, "ignore", CLASS_NAME), NOTHING);
    private static final Advice AFTER = after(NOTHING);
    private static final Advice GUARD = skipIf(call(EditEverything.class, "never"));
    private static final Edit JDK_CALLS = new CallSiteEdit(
            List.of("java/.<init>", "java/.append", "java/.get", "java/.to"),
            call(EditEverything.class, "ignore", METHOD_NAME),
            NOTHING);

    private static final Set<String> SEEN = ConcurrentHashMap.newKeySet();
    private static final Queue<String> TOO_LARGE = new ConcurrentLinkedQueue<>();
    private static final Queue<Throwable> FAILURES = new ConcurrentLinkedQueue<>();

    private static Instrumentation instrumentation;
    private static int verified;
    private static int unresolved;

    public static void premain(String options, Instrumentation given) throws IOException {
        instrumentation = given;
        // Loads the classes that the transformer needs.
        try (InputStream sample = Object.class.getResourceAsStream("String.class")) {
            edit(sample.readAllBytes());
        }
        instrumentation.addTransformer(new EditEverything(), true);
    }

    /** Verifies the jars that the arguments name, or without any the JDK. Fails on any error. */
    public static void main(String[] jars) throws Exception {
        if (jars.length == 0) {
            verifyJdk();
        } else {
            verifyJars(jars);
        }
        System.out.println(verified + " verified, " + unresolved + " lack a dependency, too large: " + TOO_LARGE);
        FAILURES.forEach(Throwable::printStackTrace);
        System.exit(FAILURES.isEmpty() ? 0 : 1);
    }

    public static void nothing() {}

    public static void ignore(String className) {}

    public static boolean never() {
        return false;
    }

    @Override
    public byte[] transform(
            ClassLoader loader, String name, Class<?> redefined, ProtectionDomain domain, byte[] bytes) {
        if (name == null || name.startsWith("dev/decree/")) {
            return null;
        }
        SEEN.add(name);
        try {
            return edit(bytes);
        } catch (TooLargeException error) {
            TOO_LARGE.add(name);
        } catch (RuntimeException | LinkageError error) {
            FAILURES.add(new AssertionError(name, error));
        }
        return null;
    }

    private static byte[] edit(byte[] bytes) {
        ClassFile file = new ClassFile(bytes);
        JDK_CALLS.applyTo(file);
        for (MethodInfo method : file.methods()) {
            if (method.isNamed("<init>")) {
                AFTER.applyTo(method);
                continue;
            }
            if (method.isVoid()) {
                GUARD.applyTo(method);
            }
            AROUND.applyTo(method);
        }
        return file.toBytes();
    }

    private static void verifyJdk() throws IOException, UnmodifiableClassException {
        for (Module module : ModuleLayer.boot().modules()) {
            Path root = FileSystems.getFileSystem(URI.create("jrt:/")).getPath("/modules", module.getName());
            try (Stream<Path> files = Files.walk(root)) {
                files.forEach(file -> verify(root.relativize(file).toString(), module.getClassLoader()));
            }
        }
        List<Class<?>> loadedEarlier = new ArrayList<>();
        for (Class<?> type : instrumentation.getAllLoadedClasses()) {
            if (instrumentation.isModifiableClass(type)
                    && !SEEN.contains(type.getName().replace('.', '/'))) {
                loadedEarlier.add(type);
            }
        }
        instrumentation.retransformClasses(loadedEarlier.toArray(Class<?>[]::new));
    }

    private static void verifyJars(String... jars) throws IOException {
        List<URL> urls = new ArrayList<>();
        for (String jar : jars) {
            urls.add(Path.of(jar).toUri().toURL());
        }
        try (URLClassLoader loader = new URLClassLoader(urls.toArray(URL[]::new))) {
            for (String jar : jars) {
                try (JarFile file = new JarFile(jar)) {
                    file.stream().map(ZipEntry::getName).forEach(entry -> verify(entry, loader));
                }
            }
        }
    }

    private static void verify(String path, ClassLoader loader) {
        if (!path.endsWith(".class") || path.contains("-")) {
            return;
        }
        String name = path.substring(0, path.length() - ".class".length()).replace('/', '.');
        try {
            // Reflection links a class, and so verifies it, without running its initializer.
            Class.forName(name, false, loader).getConstructors();
            verified++;
        } catch (ClassNotFoundException
                | NoClassDefFoundError
                | IncompatibleClassChangeError
                | UnsupportedClassVersionError error) {
            unresolved++;
        } catch (VerifyError | ClassFormatError error) {
            FAILURES.add(error);
        }
    }
}

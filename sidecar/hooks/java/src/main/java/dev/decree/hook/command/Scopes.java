package dev.decree.hook.command;

import static dev.decree.hook.bytecode.Call.call;

import dev.decree.hook.bytecode.Advice;
import dev.decree.hook.bytecode.Call;
import dev.decree.hook.support.WeakIdentityMap;

/**
 * Tracks which command each thread works for.
 *
 * <p>A thread has a stack of scopes, on which each {@code enter} is paired with an {@link #exit}. A null scope stands
 * for code outside any command, such as a read.
 */
public final class Scopes {
    private static final Call EXIT = call(Scopes.class, "exit");

    /** Runs a method outside any command. */
    public static final Advice SUSPENDED = scoped(call(Scopes.class, "suspend"));

    /** Does the same, if the command has {@link Capability#LIBRARY_TASKS}. */
    public static final Advice SUSPENDED_FOR_LIBRARY_TASKS = scoped(call(Scopes.class, "suspendForLibraryTasks"));

    private static final WeakIdentityMap<Scope> NEW_THREADS = new WeakIdentityMap<>();

    private static final ThreadLocal<Stack> STACKS = new ThreadLocal<>() {
        @Override
        protected Stack initialValue() {
            Stack stack = new Stack();
            stack.inherited = NEW_THREADS.remove(Thread.currentThread());
            stack.top = new Frame(null, stack.inherited, null);
            return stack;
        }
    };

    private static final class Stack {
        private Scope inherited;
        private Frame top;
    }

    private static final class Frame {
        private final Frame parent;
        private Scope scope;
        private final Initialization initialization;
        private boolean isWorker;
        private String callSite;
        private Runnable onExit;
        private ReadClock readClock;

        Frame(Frame parent, Scope scope, Initialization initialization) {
            this.parent = parent;
            this.scope = scope;
            this.initialization = initialization;
            this.readClock = parent == null || scope != null ? null : parent.readClock;
        }
    }

    private Scopes() {}

    /** Returns advice that runs a method in the scope which {@code enter} enters. */
    public static Advice scoped(Call enter) {
        return Advice.around(enter, EXIT);
    }

    /** Returns the scope of the running code, or null unless it belongs to a command whose values still apply. */
    public static Scope current() {
        Scope scope = STACKS.get().top.scope;
        return scope != null && scope.isLive() ? scope : null;
    }

    /** Returns the command of the running code, or null unless it {@linkplain Command#isInLog is in the log}. */
    public static Command loggedCommand() {
        Scope scope = current();
        return scope != null && scope.command().isInLog() ? scope.command() : null;
    }

    /**
     * Returns the scope whose mark the running code has, or null. That is the {@linkplain #current current} one, or for
     * late work one {@linkplain Scope#withoutValues without values}. Calls and work that is handed over use this.
     */
    public static Scope marked() {
        Scope scope = STACKS.get().top.scope;
        if (scope == null || scope.isLive()) {
            return scope;
        }
        return scope.command().marksLateWork() ? scope.withoutValues() : null;
    }

    /** Returns the command whose {@linkplain #marked mark} the running code has, or null unless it is in the log. */
    public static Command markedCommand() {
        Scope scope = marked();
        return scope != null && scope.command().isInLog() ? scope.command() : null;
    }

    /** Returns whether the running code has the {@linkplain #marked mark} of a command with this capability. */
    public static boolean hasMark(Capability capability) {
        Scope scope = marked();
        return scope != null && scope.command().has(capability);
    }

    /**
     * Returns whether the running code is a worker, and should {@link #takeMark} of what it has taken from a queue.
     *
     * <p>A queue may also hold results, state or pooled objects. A command's own work therefore becomes a worker only
     * after the command has ended: by a job of a later command, or, if it is a thread, by a job without a mark.
     *
     * @param sender null unless a command has queued the job
     */
    public static boolean needsMark(Scope sender) {
        Frame frame = STACKS.get().top;
        Scope own = marked();
        boolean isThread = frame.parent == null;
        if (own == null) {
            return sender != null && (isThread || frame.isWorker);
        }
        Command command = own.command();
        if (frame.isWorker) {
            return true;
        }
        if (!command.marksLateWork() || !command.hasEnded()) {
            return false;
        }
        return sender == null ? isThread && !command.isDetached() : command.precedes(sender.command());
    }

    /** Gives the running code another request's mark, which may be null, and real values. */
    public static void takeMark(Scope sender) {
        Frame frame = STACKS.get().top;
        frame.scope = sender == null ? null : sender.withoutValues();
        frame.isWorker = true;
    }

    /** Returns whether the running code belongs to a command with this capability. */
    public static boolean has(Capability capability) {
        return currentWith(capability) != null;
    }

    /** Returns the {@linkplain #current current} scope if its command has this capability, or else null. */
    public static Scope currentWith(Capability capability) {
        Scope scope = current();
        return scope != null && scope.command().has(capability) ? scope : null;
    }

    /** Returns whether the current scope is the one in which the thread was started. */
    public static boolean isInherited() {
        Stack stack = STACKS.get();
        return stack.top.scope == stack.inherited;
    }

    /** Returns a {@linkplain Scope#continuation continuation} of the {@linkplain #marked marked} scope, or null. */
    public static Scope continuation() {
        Scope scope = marked();
        return scope == null ? null : scope.continuation();
    }

    /** Enters a scope, which may be null. */
    public static void enter(Scope scope) {
        Stack stack = STACKS.get();
        stack.top = new Frame(stack.top, scope, null);
    }

    /** Enters a request, which has a scope if it is a command, and may have a clock if it is a read. */
    public static void enterRequest(Scope scope, ReadClock clock) {
        enter(scope);
        STACKS.get().top.readClock = clock;
    }

    /** Returns the clock of the read that the server is running on this thread, or null. */
    public static ReadClock readClock() {
        return STACKS.get().top.readClock;
    }

    /** Enters the scope of work that has waited in a queue. It may be null. */
    public static void resume(Scope scope) {
        if (scope != null) {
            scope.resume();
        }
        enter(scope);
    }

    /** Changes nothing, for advice that must enter some scope to match its {@link #exit}. */
    public static void reenter() {
        Stack stack = STACKS.get();
        stack.top = new Frame(stack.top, stack.top.scope, stack.top.initialization);
    }

    /** Leaves the current command until the next {@link #exit}. */
    public static void suspend() {
        Stack stack = STACKS.get();
        stack.top = new Frame(stack.top, null, stack.top.initialization);
    }

    /** Does the same, if the command has {@link Capability#LIBRARY_TASKS}. */
    public static void suspendForLibraryTasks() {
        if (hasMark(Capability.LIBRARY_TASKS)) {
            suspend();
        } else {
            reenter();
        }
    }

    /** Leaves the current command for a static initializer, which runs in whichever request first needs its class. */
    public static void enterInitializer(String className) {
        Stack stack = STACKS.get();
        stack.top = new Frame(stack.top, null, new Initialization(className));
    }

    /** Returns to the previous scope. */
    public static void exit() {
        Stack stack = STACKS.get();
        // The JDK erases the thread-local variables of some of its own threads.
        Frame frame = stack.top;
        if (frame.parent == null) {
            return;
        }
        stack.top = frame.parent;
        if (frame.onExit != null) {
            frame.onExit.run();
        }
    }

    /**
     * Runs an action at the next {@link #exit} from the current scope. Returns false instead if there is already one,
     * or if the thread was started in this scope and so never leaves it.
     */
    public static boolean runAtExit(Runnable action) {
        Frame frame = STACKS.get().top;
        if (frame.parent == null || frame.onExit != null) {
            return false;
        }
        frame.onExit = action;
        return true;
    }

    /** Sets the scope in which a thread will start. */
    public static void startIn(Thread thread, Scope scope) {
        NEW_THREADS.put(thread, scope);
    }

    /** Returns what {@link CallSites} has noted in the current scope, or null. */
    static String callSite() {
        return STACKS.get().top.callSite;
    }

    static void setCallSite(String method) {
        STACKS.get().top.callSite = method;
    }

    /** Returns the fixed entropy of the running static initializer or of start-up, or null. */
    public static Entropy initialEntropy() {
        Initialization initialization = STACKS.get().top.initialization;
        return initialization == null ? Initialization.startupEntropy() : initialization.entropy();
    }
}

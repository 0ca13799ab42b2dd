package dev.decree.hook.handlers;

import static dev.decree.hook.bytecode.Call.call;

import dev.decree.hook.bytecode.Advice;
import dev.decree.hook.bytecode.Call;

/**
 * Tracks the server's calls into the application, each of which keeps its handler from ending.
 *
 * <p>A thread has a stack of them, because the advice at a method's exit has no operands.
 */
public final class HandlerCalls {
    private record Frame(Frame parent, Handler handler) {}

    private static final ThreadLocal<Frame> TOP = new ThreadLocal<>();

    private HandlerCalls() {}

    /** Returns advice that makes a method part of the handler which {@code enter} passes to {@link #enter}. */
    public static Advice inHandler(Call enter) {
        return Advice.around(enter, call(HandlerCalls.class, "exit"), call(HandlerCalls.class, "fail"));
    }

    /** Returns advice for a method within such a call, whose exceptions the server catches before the call ends. */
    public static Advice notingFailure() {
        Call nothing = call(HandlerCalls.class, "ignore");
        return Advice.around(nothing, nothing, call(HandlerCalls.class, "noteFailure"));
    }

    public static void ignore() {}

    /** Records that the application has thrown an exception in the innermost call. */
    public static void noteFailure() {
        Frame frame = TOP.get();
        if (frame != null && frame.handler() != null) {
            frame.handler().noteFailure();
        }
    }

    /** Begins a call. The handler is null for a request that is not tracked. */
    public static void enter(Handler handler) {
        Frame parent = TOP.get();
        // An empty stack already stands for any number of untracked calls.
        if (handler == null && parent == null) {
            return;
        }
        TOP.set(new Frame(parent, handler));
        if (handler != null) {
            handler.enterCall();
        }
    }

    /** Ends the innermost call. */
    public static void exit() {
        Frame frame = TOP.get();
        if (frame == null) {
            return;
        }
        TOP.set(frame.parent());
        if (frame.handler() != null) {
            frame.handler().exitCall();
        }
    }

    /** Ends the innermost call with an exception, after which a server may never complete the request. */
    public static void fail() {
        Frame frame = TOP.get();
        if (frame != null && frame.handler() != null) {
            frame.handler().noteFailure();
            frame.handler().complete();
        }
        exit();
    }
}

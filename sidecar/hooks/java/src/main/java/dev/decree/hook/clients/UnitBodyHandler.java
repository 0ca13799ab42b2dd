package dev.decree.hook.clients;

import dev.decree.hook.support.BestEffort;
import dev.decree.hook.support.Reflect;
import java.lang.reflect.InvocationHandler;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.Flow;

/**
 * A {@code BodyHandler} of the JDK's client that puts a {@link UnitSubscriber} before the subscriber of a stream. It
 * also keeps a response with a {@link CallError} from the application's handler.
 */
final class UnitBodyHandler implements InvocationHandler {
    private final Object handler;
    private final boolean raisesErrors;
    private volatile Throwable callError;
    private volatile UnitSubscriber subscriber;
    /** The subscriber's body, which the client asks for once, on some thread. */
    private final CompletableFuture<CompletionStage<?>> body = new CompletableFuture<>();

    private UnitBodyHandler(Object handler, boolean raisesErrors) {
        this.handler = handler;
        this.raisesErrors = raisesErrors;
    }

    static Object wrap(Object handler, boolean raisesErrors) {
        return Reflect.proxy(handler, new UnitBodyHandler(handler, raisesErrors));
    }

    /**
     * Takes the client's future for a body. The client fails that as soon as the connection breaks. In a replay, the
     * application may not have its {@code InputStream} or every unit by then, so the subscriber decides instead.
     */
    static CompletableFuture<Object> afterLastUnit(CompletableFuture<Object> result, Object handler) {
        if (!Proxy.isProxyClass(handler.getClass())
                || !(Proxy.getInvocationHandler(handler) instanceof UnitBodyHandler units)) {
            return result;
        }
        CompletableFuture<Object> body =
                result.exceptionallyCompose(error -> units.isStreaming() ? units.outcome(error) : result);
        return units.raisesErrors
                ? body.thenCompose(
                        value -> units.callError == null ? body : CompletableFuture.failedFuture(units.callError))
                : body;
    }

    @Override
    @SuppressWarnings("unchecked")
    public Object invoke(Object proxy, Method method, Object[] arguments) throws Exception {
        boolean isResponse = raisesErrors && method.getName().equals("apply");
        CallError error = isResponse ? CallError.of(JdkRouting.headerOf(arguments[0], CallError.HEADER)) : null;
        if (error != null) {
            return discard(arguments[0], error);
        }
        Object result = Reflect.forward(handler, method, arguments);
        Units units =
                result instanceof Flow.Subscriber ? Units.of(JdkRouting.headerOf(arguments[0], Units.HEADER)) : null;
        if (units == null) {
            return result;
        }
        UnitSubscriber splitter = new UnitSubscriber((Flow.Subscriber<List<ByteBuffer>>) result, units);
        subscriber = splitter;
        Object quiet = JdkRouting.headerOf(arguments[0], QuietStreams.HEADER);
        return Reflect.proxy(result, (self, called, values) -> {
            if (called.getDeclaringClass() == Flow.Subscriber.class) {
                return Reflect.forward(splitter, called, values);
            }
            return called.getName().equals("getBody")
                    ? getBody(result, called, quiet)
                    : Reflect.forward(result, called, values);
        });
    }

    private Object discard(Object responseInfo, CallError error) {
        callError = error.toException(message ->
                BestEffort.create(BestEffort.load(responseInfo, "java.net.http.", "HttpTimeoutException"), message));
        return BestEffort.callStatic(
                BestEffort.load(responseInfo, "java.net.http.", "HttpResponse$BodySubscribers"), "discarding");
    }

    private boolean isStreaming() {
        return subscriber != null && subscriber.isSubscribed();
    }

    private Object getBody(Object downstream, Method method, Object quiet) throws Exception {
        try {
            CompletionStage<?> stage = (CompletionStage<?>) Reflect.forward(downstream, method, null);
            if (quiet != null) {
                stage = stage.whenComplete((value, failure) -> QuietStreams.noteBody(value, quiet));
            }
            body.complete(stage);
            return stage;
        } catch (RuntimeException error) {
            body.completeExceptionally(error);
            throw error;
        }
    }

    /** Returns the subscriber's body, or the error if the subscriber has finished without one. */
    private CompletableFuture<Object> outcome(Throwable error) {
        return body.thenCompose(stage -> {
            CompletableFuture<Object> outcome = new CompletableFuture<>();
            stage.whenComplete((value, failure) -> {
                if (failure == null) {
                    outcome.complete(value);
                } else {
                    outcome.completeExceptionally(error);
                }
            });
            subscriber.finished().whenComplete((ignored, failure) -> outcome.completeExceptionally(error));
            return outcome;
        });
    }
}

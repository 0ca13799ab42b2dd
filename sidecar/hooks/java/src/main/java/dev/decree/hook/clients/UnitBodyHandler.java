package dev.decree.hook.clients;

import dev.decree.hook.support.Reflect;
import java.lang.reflect.InvocationHandler;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.Flow;

/** A {@code BodyHandler} of the JDK's client that puts a {@link UnitSubscriber} before the subscriber of a stream. */
final class UnitBodyHandler implements InvocationHandler {
    private final Object handler;
    private volatile UnitSubscriber subscriber;
    /** The subscriber's body, which the client asks for once, on some thread. */
    private final CompletableFuture<CompletionStage<?>> body = new CompletableFuture<>();

    private UnitBodyHandler(Object handler) {
        this.handler = handler;
    }

    static Object wrap(Object handler) {
        return Reflect.proxy(handler, new UnitBodyHandler(handler));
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
        return result.exceptionallyCompose(error -> units.isStreaming() ? units.outcome(error) : result);
    }

    @Override
    @SuppressWarnings("unchecked")
    public Object invoke(Object proxy, Method method, Object[] arguments) throws Exception {
        Object result = Reflect.forward(handler, method, arguments);
        Units units = result instanceof Flow.Subscriber ? unitsOf(arguments[0]) : null;
        if (units == null) {
            return result;
        }
        UnitSubscriber splitter = new UnitSubscriber((Flow.Subscriber<List<ByteBuffer>>) result, units);
        subscriber = splitter;
        return Reflect.proxy(result, (self, called, values) -> {
            if (called.getDeclaringClass() == Flow.Subscriber.class) {
                return Reflect.forward(splitter, called, values);
            }
            return called.getName().equals("getBody")
                    ? getBody(result, called)
                    : Reflect.forward(result, called, values);
        });
    }

    private boolean isStreaming() {
        return subscriber != null && subscriber.isSubscribed();
    }

    private Object getBody(Object downstream, Method method) throws Exception {
        try {
            CompletionStage<?> stage = (CompletionStage<?>) Reflect.forward(downstream, method, null);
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

    private static Units unitsOf(Object responseInfo) {
        Object header = Reflect.call(Reflect.call(responseInfo, "headers"), "firstValue", Units.HEADER);
        return Units.of(((Optional<?>) header).orElse(null));
    }
}

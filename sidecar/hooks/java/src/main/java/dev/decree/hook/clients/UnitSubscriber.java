package dev.decree.hook.clients;

import java.nio.ByteBuffer;
import java.util.List;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Flow;

/**
 * Passes one of a stream's {@link Units} to a subscriber of the JDK's client with each {@code onNext}.
 *
 * <p>The end and an error wait for demand, as a unit does. The JDK's own subscribers discard what they have buffered
 * when they get an error, and they ask for more only when that is consumed.
 */
final class UnitSubscriber implements Flow.Subscriber<List<ByteBuffer>>, Flow.Subscription {
    private final Flow.Subscriber<List<ByteBuffer>> downstream;
    private final Units units;
    private final CompletableFuture<Void> finished = new CompletableFuture<>();
    private volatile Flow.Subscription upstream;
    private long demand;
    private boolean hasEnded;
    private Throwable failure;
    /** Whether a thread is calling the subscriber. No other may do so meanwhile. */
    private boolean isSignaling = true;

    UnitSubscriber(Flow.Subscriber<List<ByteBuffer>> downstream, Units units) {
        this.downstream = downstream;
        this.units = units;
    }

    boolean isSubscribed() {
        return upstream != null;
    }

    /** Completes when the subscriber has got the end or the error, or has canceled. */
    CompletableFuture<Void> finished() {
        return finished;
    }

    @Override
    public void onSubscribe(Flow.Subscription subscription) {
        upstream = subscription;
        downstream.onSubscribe(this);
        synchronized (this) {
            isSignaling = false;
        }
        subscription.request(Long.MAX_VALUE);
        drain();
    }

    @Override
    public void onNext(List<ByteBuffer> buffers) {
        synchronized (this) {
            buffers.forEach(units::add);
        }
        drain();
    }

    @Override
    public void onError(Throwable error) {
        if (!isSubscribed()) {
            // The client can fail before it subscribes.
            fail(error);
        } else {
            end(error);
        }
    }

    @Override
    public void onComplete() {
        end(null);
    }

    @Override
    public void request(long count) {
        if (count <= 0) {
            upstream.cancel();
            fail(new IllegalArgumentException("non-positive request: " + count));
            return;
        }
        synchronized (this) {
            demand = demand + count < 0 ? Long.MAX_VALUE : demand + count;
        }
        drain();
    }

    @Override
    public void cancel() {
        finished.completeExceptionally(new CancellationException());
        upstream.cancel();
    }

    private void end(Throwable error) {
        synchronized (this) {
            if (!hasEnded) {
                hasEnded = true;
                failure = error;
                units.endUnit();
            }
        }
        drain();
    }

    private void drain() {
        for (Runnable signal = takeSignal(); signal != null; signal = takeSignal()) {
            try {
                signal.run();
            } catch (RuntimeException error) {
                upstream.cancel();
                fail(error);
            } finally {
                synchronized (this) {
                    isSignaling = false;
                }
            }
        }
    }

    /** Returns the next call of the subscriber, or null if it has to wait. */
    private synchronized Runnable takeSignal() {
        if (isSignaling || demand == 0 || finished.isDone() || units.isEmpty() && !hasEnded) {
            return null;
        }
        isSignaling = true;
        demand--;
        ByteBuffer unit = units.poll();
        if (unit != null) {
            return () -> downstream.onNext(List.of(unit));
        }
        Throwable error = failure;
        return error == null ? this::complete : () -> fail(error);
    }

    private void complete() {
        downstream.onComplete();
        finished.complete(null);
    }

    private void fail(Throwable error) {
        try {
            downstream.onError(error);
        } finally {
            finished.completeExceptionally(error);
        }
    }
}

package dev.decree.hook.libraries;

import dev.decree.hook.command.Command;
import dev.decree.hook.command.Scope;
import dev.decree.hook.command.Scoped;
import dev.decree.hook.command.Scopes;
import dev.decree.hook.jdk.WallClock;
import java.util.List;
import java.util.TreeSet;
import java.util.concurrent.Callable;
import java.util.concurrent.Delayed;
import java.util.concurrent.FutureTask;
import java.util.concurrent.ScheduledFuture;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.TimeUnit;

/**
 * A scheduler that holds back the jobs which commands schedule, until a command's clock reaches their due time. Other
 * jobs run on real time.
 */
final class LogTimeScheduler extends ScheduledThreadPoolExecutor {
    private final TreeSet<Job<?>> jobs = new TreeSet<>();
    private long nextSequence;
    private Command lastCommand;
    private long lastTime;

    LogTimeScheduler(int threads) {
        super(threads);
    }

    @Override
    public synchronized <V> ScheduledFuture<V> schedule(Callable<V> task, long delay, TimeUnit unit) {
        Scope scope = Scopes.current();
        if (scope == null || scope.command().isRead() || isShutdown()) {
            return super.schedule(task, delay, unit);
        }
        long due = scope.clock().peek() + unit.toMillis(delay);
        // Otherwise the `FutureTask` would be bound to this command, and not run in a later one.
        Scopes.suspend();
        try {
            Job<V> job = new Job<>(task, due, nextSequence++);
            jobs.add(job);
            return job;
        } finally {
            Scopes.exit();
        }
    }

    @Override
    public synchronized boolean remove(Runnable task) {
        return task instanceof Job<?> job ? jobs.remove(job) : super.remove(task);
    }

    @Override
    public synchronized List<Runnable> shutdownNow() {
        jobs.clear();
        return super.shutdownNow();
    }

    /** Runs the jobs that are due, in order. Each sees its own due time, so that a repeating job keeps its rhythm. */
    void runDueJobs(Scope scope) {
        long now = scope.clock().peek();
        if (scope.command().isRead() || !advanceTo(scope.command(), now)) {
            return;
        }
        for (Job<?> job = pollDue(now); job != null; job = pollDue(now)) {
            Scoped.run(scope.at(job.due), job);
        }
    }

    /**
     * Returns false if this command has run its jobs already. A rule's action or a job can itself use the session, and
     * no job may run in the middle of those.
     */
    private synchronized boolean advanceTo(Command command, long now) {
        if (command == lastCommand && now <= lastTime) {
            return false;
        }
        lastCommand = command;
        lastTime = now;
        return true;
    }

    private synchronized Job<?> pollDue(long now) {
        return jobs.isEmpty() || jobs.first().due > now ? null : jobs.pollFirst();
    }

    private static final class Job<V> extends FutureTask<V> implements ScheduledFuture<V> {
        private final long due;
        private final long sequence;

        Job(Callable<V> task, long due, long sequence) {
            super(task);
            this.due = due;
            this.sequence = sequence;
        }

        @Override
        public long getDelay(TimeUnit unit) {
            return unit.convert(due - WallClock.millis(), TimeUnit.MILLISECONDS);
        }

        @Override
        public int compareTo(Delayed other) {
            if (other instanceof Job<?> job) {
                return due == job.due ? Long.compare(sequence, job.sequence) : Long.compare(due, job.due);
            }
            return Long.compare(getDelay(TimeUnit.MILLISECONDS), other.getDelay(TimeUnit.MILLISECONDS));
        }
    }
}

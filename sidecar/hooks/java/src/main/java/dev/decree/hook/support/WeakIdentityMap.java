package dev.decree.hook.support;

import java.lang.ref.Reference;
import java.lang.ref.ReferenceQueue;
import java.lang.ref.WeakReference;
import java.util.concurrent.ConcurrentHashMap;

/**
 * A concurrent map that compares keys by identity and does not keep them alive. It stands in for a field, which the
 * hook cannot add to a class. A value must not refer to its key.
 */
public final class WeakIdentityMap<V> {
    private final ConcurrentHashMap<Key, V> entries = new ConcurrentHashMap<>();
    private final ReferenceQueue<Object> collected = new ReferenceQueue<>();

    /** Returns the key's value, or null. */
    public V get(Object key) {
        return entries.isEmpty() ? null : entries.get(new Key(key, null));
    }

    /** Removes and returns the key's value, or null. */
    public V remove(Object key) {
        return entries.isEmpty() ? null : entries.remove(new Key(key, null));
    }

    /** Sets the key's value. Null removes it. */
    public void put(Object key, V value) {
        if (value == null) {
            remove(key);
            return;
        }
        removeCollected();
        entries.put(new Key(key, collected), value);
    }

    /** Returns the key's value, after setting it to {@code value} if it has none. */
    public V getOrPut(Object key, V value) {
        removeCollected();
        V existing = entries.putIfAbsent(new Key(key, collected), value);
        return existing == null ? value : existing;
    }

    private void removeCollected() {
        for (Reference<?> key = collected.poll(); key != null; key = collected.poll()) {
            entries.remove(key);
        }
    }

    private static final class Key extends WeakReference<Object> {
        private final int hash;

        Key(Object referent, ReferenceQueue<Object> queue) {
            super(referent, queue);
            hash = System.identityHashCode(referent);
        }

        @Override
        public int hashCode() {
            return hash;
        }

        @Override
        public boolean equals(Object other) {
            Object referent = get();
            return this == other || referent != null && other instanceof Key key && key.refersTo(referent);
        }
    }
}

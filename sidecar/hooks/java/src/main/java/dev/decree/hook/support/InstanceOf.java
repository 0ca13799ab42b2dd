package dev.decree.hook.support;

/** An {@code instanceof} for a library's type, which also matches a shaded copy. */
public final class InstanceOf extends ClassValue<Boolean> {
    private final String typeName;

    /** Takes a binary name, such as {@code io.netty.handler.codec.http.HttpRequest}. */
    public InstanceOf(String typeName) {
        this.typeName = typeName;
    }

    /** Returns whether the value is an instance of the type. Null is not. */
    public boolean matches(Object value) {
        return value != null && get(value.getClass());
    }

    @Override
    protected Boolean computeValue(Class<?> type) {
        return Reflect.hasSupertype(type, typeName);
    }
}

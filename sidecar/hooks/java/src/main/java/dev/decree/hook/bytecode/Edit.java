package dev.decree.hook.bytecode;

/** A change to a class. Its {@code toString} names what it looks for. */
public interface Edit {
    /** Applies the change, and returns whether the class had anything to apply it to. */
    boolean applyTo(ClassFile file);
}

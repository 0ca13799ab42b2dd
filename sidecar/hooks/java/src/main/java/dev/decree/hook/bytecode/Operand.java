package dev.decree.hook.bytecode;

/** A value that an edited method passes to a {@link Call}. */
public final class Operand {
    /** The method's receiver. */
    public static final Operand THIS = new Operand(Kind.THIS, 0, null);
    /** The internal name of the method's class. */
    public static final Operand CLASS_NAME = new Operand(Kind.CLASS_NAME, 0, null);
    /** The binary name of the method's class, a dot, and the method's name, as in a stack trace. */
    public static final Operand METHOD_NAME = new Operand(Kind.METHOD_NAME, 0, null);

    private enum Kind {
        THIS,
        CLASS_NAME,
        METHOD_NAME,
        ARGUMENT,
        FIELD
    }

    private final Kind kind;
    private final int index;
    private final String fieldName;

    private Operand(Kind kind, int index, String fieldName) {
        this.kind = kind;
        this.index = index;
        this.fieldName = fieldName;
    }

    /** An argument of the method, counted from 0. */
    public static Operand argument(int index) {
        return new Operand(Kind.ARGUMENT, index, null);
    }

    /** A field of the receiver, which may be private. The method's own class must declare it. */
    public static Operand field(String name) {
        return new Operand(Kind.FIELD, 0, name);
    }

    void load(Snippet snippet) {
        switch (kind) {
            case THIS -> snippet.loadThis();
            case CLASS_NAME -> snippet.loadClassName();
            case METHOD_NAME -> snippet.loadMethodName();
            case ARGUMENT -> snippet.loadArgument(index);
            case FIELD -> snippet.loadField(fieldName);
        }
    }
}

package dev.decree.hook.bytecode;

import java.util.ArrayList;
import java.util.List;
import java.util.Set;

/** A method's {@code Code} attribute: its instructions, and the tables that refer to their offsets. */
final class Code {
    private static final int MAX_LENGTH = 0xffff;
    private static final int ANY_EXCEPTION = 0;
    private static final String LINE_NUMBERS = "LineNumberTable";

    private record Handler(int start, int end, int target, int exceptionClass) {}

    private record Attribute(String name, byte[] content) {}

    private final ConstantPool pool;
    private int maxStack;
    private final int maxLocals;
    private byte[] instructions;
    private List<Handler> handlers = new ArrayList<>();
    private List<Attribute> attributes = new ArrayList<>();

    Code(ByteReader input, ConstantPool pool) {
        this.pool = pool;
        maxStack = input.u2();
        maxLocals = input.u2();
        instructions = input.bytes(input.s4());
        for (int remaining = input.u2(); remaining > 0; remaining--) {
            handlers.add(new Handler(input.u2(), input.u2(), input.u2(), input.u2()));
        }
        for (int remaining = input.u2(); remaining > 0; remaining--) {
            attributes.add(new Attribute(pool.text(input.u2()), input.bytes(input.s4())));
        }
    }

    /** Replaces each call of an instance method with a call of a static one that also takes the receiver. */
    void replaceCalls(int instanceMethod, int staticMethod) {
        int offset = 0;
        while (offset < instructions.length) {
            int next = Opcodes.next(instructions, offset);
            int opcode = Opcodes.at(instructions, offset);
            boolean isCall = opcode == Opcodes.INVOKEVIRTUAL || opcode == Opcodes.INVOKEINTERFACE;
            if (isCall && ByteReader.u2(instructions, offset + 1) == instanceMethod) {
                instructions[offset] = (byte) Opcodes.INVOKESTATIC;
                ByteWriter.setU2(instructions, offset + 1, staticMethod);
                for (int unused = offset + 3; unused < next; unused++) {
                    instructions[unused] = Opcodes.NOP;
                }
            }
            offset = next;
        }
    }

    /** Adds code around each call of one of the {@code methods}, which are indexes in the constant pool. */
    void surroundCalls(Set<Integer> methods, Snippet before, Snippet after) {
        Relocation.Insertion insertion = new Relocation.Insertion(before.toAlignedBytes(), after.toAlignedBytes());
        Relocation.Insertion[] insertions = new Relocation.Insertion[instructions.length];
        for (int offset = 0; offset < instructions.length; offset = Opcodes.next(instructions, offset)) {
            if (isCall(offset, methods)) {
                insertions[offset] = insertion;
            }
        }
        StackMap stackMap = new StackMap();
        relocate(new Relocation(instructions, new byte[0], insertions), stackMap);
        finishEdit(stackMap, before.maxStack() + after.maxStack());
    }

    boolean callsAny(Set<Integer> methods) {
        for (int offset = 0; offset < instructions.length; offset = Opcodes.next(instructions, offset)) {
            if (isCall(offset, methods)) {
                return true;
            }
        }
        return false;
    }

    boolean callsStatic(int method) {
        for (int offset = 0; offset < instructions.length; offset = Opcodes.next(instructions, offset)) {
            if (Opcodes.at(instructions, offset) == Opcodes.INVOKESTATIC
                    && ByteReader.u2(instructions, offset + 1) == method) {
                return true;
            }
        }
        return false;
    }

    /** Adds code at the entry, before each return, and for when an exception leaves the method. Each may be empty. */
    void surround(Snippet onEntry, Snippet onReturn, Snippet onThrow) {
        Relocation.Insertion epilogue = new Relocation.Insertion(onReturn.toAlignedBytes(), new byte[0]);
        Relocation.Insertion[] insertions = new Relocation.Insertion[instructions.length];
        for (int offset = 0; offset < instructions.length; offset = Opcodes.next(instructions, offset)) {
            if (Opcodes.isReturn(Opcodes.at(instructions, offset))) {
                insertions[offset] = epilogue;
            }
        }
        StackMap stackMap = new StackMap();
        if (onEntry.jumpTarget() > 0) {
            stackMap.addEntryFrame(onEntry.jumpTarget());
        }
        Relocation relocation = new Relocation(instructions, onEntry.toAlignedBytes(), insertions);
        relocate(relocation, stackMap);
        if (!onThrow.isEmpty()) {
            appendHandler(relocation.newOffset(0), onThrow, stackMap);
        }
        finishEdit(stackMap, Math.max(onEntry.maxStack(), Math.max(onReturn.maxStack(), onThrow.maxStack())));
    }

    byte[] toBytes() {
        ByteWriter output = new ByteWriter(2 * instructions.length);
        output.u2(maxStack).u2(maxLocals).s4(instructions.length).bytes(instructions);
        output.u2(handlers.size());
        for (Handler handler : handlers) {
            output.u2(handler.start()).u2(handler.end()).u2(handler.target()).u2(handler.exceptionClass());
        }
        output.u2(attributes.size());
        for (Attribute attribute : attributes) {
            output.u2(pool.addText(attribute.name()))
                    .s4(attribute.content().length)
                    .bytes(attribute.content());
        }
        return output.toArray();
    }

    private boolean isCall(int offset, Set<Integer> methods) {
        return Opcodes.isCall(Opcodes.at(instructions, offset))
                && methods.contains(ByteReader.u2(instructions, offset + 1));
    }

    /** Appends a handler for any exception from {@code start} on, which throws it again. */
    private void appendHandler(int start, Snippet onThrow, StackMap stackMap) {
        int end = instructions.length;
        handlers.add(new Handler(start, end, end, ANY_EXCEPTION));
        stackMap.addHandlerFrame(end, pool.addClass("java/lang/Throwable"));
        ByteWriter extended = new ByteWriter().bytes(instructions).bytes(onThrow.toAlignedBytes());
        instructions = extended.u1(Opcodes.ATHROW).toArray();
    }

    private void finishEdit(StackMap stackMap, int addedStack) {
        if (instructions.length > MAX_LENGTH) {
            throw new TooLargeException("a method would be too long");
        }
        if (!stackMap.isEmpty()) {
            attributes.add(new Attribute(StackMap.ATTRIBUTE, stackMap.toAttribute()));
        }
        maxStack += addedStack;
    }

    private void relocate(Relocation relocation, StackMap stackMap) {
        instructions = relocation.instructions();
        relocateHandlers(relocation);
        relocateAttributes(relocation, stackMap);
    }

    private void relocateHandlers(Relocation relocation) {
        List<Handler> relocated = new ArrayList<>();
        for (Handler handler : handlers) {
            relocated.add(new Handler(
                    relocation.newOffset(handler.start()),
                    relocation.newOffset(handler.end()),
                    relocation.newOffset(handler.target()),
                    handler.exceptionClass()));
        }
        handlers = relocated;
    }

    /** Moves the frames to {@code stackMap}. Drops type annotations and unknown attributes, which the JVM ignores. */
    private void relocateAttributes(Relocation relocation, StackMap stackMap) {
        List<Attribute> relocated = new ArrayList<>();
        for (Attribute attribute : attributes) {
            switch (attribute.name()) {
                case StackMap.ATTRIBUTE -> stackMap.addRelocated(attribute.content(), relocation);
                case LINE_NUMBERS -> {
                    relocateLines(attribute.content(), relocation);
                    relocated.add(attribute);
                }
                case "LocalVariableTable", "LocalVariableTypeTable" -> {
                    relocateVariables(attribute.content(), relocation);
                    relocated.add(attribute);
                }
                default -> {}
            }
        }
        attributes = relocated;
    }

    private static void relocateLines(byte[] table, Relocation relocation) {
        for (int entry = 2; entry < table.length; entry += 4) {
            ByteWriter.setU2(table, entry, newStart(ByteReader.u2(table, entry), relocation));
        }
    }

    private static void relocateVariables(byte[] table, Relocation relocation) {
        for (int entry = 2; entry < table.length; entry += 10) {
            int start = ByteReader.u2(table, entry);
            int end = start + ByteReader.u2(table, entry + 2);
            int newStart = newStart(start, relocation);
            ByteWriter.setU2(table, entry, newStart);
            ByteWriter.setU2(table, entry + 2, relocation.newOffset(end) - newStart);
        }
    }

    /** The first line and the parameters also cover the prologue. */
    private static int newStart(int start, Relocation relocation) {
        return start == 0 ? 0 : relocation.newOffset(start);
    }
}

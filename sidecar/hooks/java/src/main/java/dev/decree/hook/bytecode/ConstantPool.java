package dev.decree.hook.bytecode;

import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;

/**
 * The constant pool of a class. Existing entries keep their indexes, and new ones are appended.
 *
 * <p>Every class that the JVM loads passes through here, so lookups compare bytes and decode nothing. Strings hold
 * one character for each byte, which preserves any name.
 */
final class ConstantPool {
    private static final int START = 10;
    private static final int MAX_COUNT = 0xffff;

    private static final int UTF8 = 1;
    private static final int INTEGER = 3;
    private static final int FLOAT = 4;
    private static final int LONG = 5;
    private static final int DOUBLE = 6;
    private static final int CLASS = 7;
    private static final int STRING = 8;
    private static final int FIELD_REF = 9;
    private static final int METHOD_REF = 10;
    private static final int INTERFACE_METHOD_REF = 11;
    private static final int NAME_AND_TYPE = 12;
    private static final int METHOD_HANDLE = 15;
    private static final int METHOD_TYPE = 16;
    private static final int DYNAMIC = 17;
    private static final int INVOKE_DYNAMIC = 18;
    private static final int MODULE = 19;
    private static final int PACKAGE = 20;

    private final byte[] bytes;
    /** For each entry, the offset of what follows its tag. */
    private final int[] offsets;
    /** For each byte, the index of a reference to a field or method whose name begins with it, or 0. */
    private final int[] firstReference = new int[256];
    /** For each reference, the index of the next one whose name begins with the same byte, or 0. */
    private final int[] nextReference;

    private final int end;
    private int count;
    private final ByteWriter appended = new ByteWriter();
    private final Map<String, Integer> appendedTexts = new HashMap<>();
    /** The new content of each redirected reference, by its index. */
    private final Map<Integer, Integer> redirected = new HashMap<>();

    ConstantPool(byte[] bytes) {
        this.bytes = bytes;
        count = ByteReader.u2(bytes, START - 2);
        offsets = new int[count];
        nextReference = new int[count];
        int[] references = new int[count];
        int referenceCount = 0;
        int offset = START;
        int index = 1;
        while (index < count) {
            int tag = bytes[offset++];
            offsets[index] = offset;
            if (tag >= FIELD_REF && tag <= INTERFACE_METHOD_REF) {
                references[referenceCount++] = index;
            }
            offset += entrySize(tag, offset);
            index += tag == LONG || tag == DOUBLE ? 2 : 1;
        }
        end = offset;
        for (int i = 0; i < referenceCount; i++) {
            chain(references[i]);
        }
    }

    private void chain(int reference) {
        int initial = bytes[offsets[nameOf(reference)] + 2] & 0xff;
        nextReference[reference] = firstReference[initial];
        firstReference[initial] = reference;
    }

    private int entrySize(int tag, int offset) {
        return switch (tag) {
            case UTF8 -> 2 + ByteReader.u2(bytes, offset);
            case CLASS, STRING, METHOD_TYPE, MODULE, PACKAGE -> 2;
            case METHOD_HANDLE -> 3;
            case INTEGER, FLOAT, NAME_AND_TYPE, DYNAMIC, INVOKE_DYNAMIC -> 4;
            case FIELD_REF, METHOD_REF, INTERFACE_METHOD_REF -> 4;
            case LONG, DOUBLE -> 8;
            default -> throw new IllegalArgumentException("unknown constant pool tag " + tag);
        };
    }

    /** Returns the offset of what follows the pool in the original class file. */
    int end() {
        return end;
    }

    boolean isEdited() {
        return appended.size() > 0;
    }

    String text(int index) {
        return new String(bytes, offsets[index] + 2, firstField(index), StandardCharsets.ISO_8859_1);
    }

    boolean textEquals(int index, String text) {
        return firstField(index) == text.length() && textStartsWith(index, text);
    }

    private boolean textStartsWith(int index, String text) {
        if (firstField(index) < text.length()) {
            return false;
        }
        int start = offsets[index] + 2;
        for (int i = 0; i < text.length(); i++) {
            if (bytes[start + i] != text.charAt(i)) {
                return false;
            }
        }
        return true;
    }

    String className(int index) {
        return text(firstField(index));
    }

    /** Returns the indexes of the references to a field or method. */
    List<Integer> findReferences(Member member) {
        List<Integer> found = new ArrayList<>();
        for (int index = firstReference[member.name().charAt(0)]; index != 0; index = nextReference[index]) {
            if (textEquals(nameOf(index), member.name())
                    && textEquals(descriptorOf(index), member.descriptor())
                    && textEquals(ownerOf(index), member.owner())) {
                found.add(index);
            }
        }
        return found;
    }

    /** Does the same for the members of all classes. */
    List<Integer> findReferences(String name, String descriptor) {
        List<Integer> found = new ArrayList<>();
        for (int index = firstReference[name.charAt(0)]; index != 0; index = nextReference[index]) {
            if (textEquals(nameOf(index), name) && textEquals(descriptorOf(index), descriptor)) {
                found.add(index);
            }
        }
        return found;
    }

    /** Returns the class that a reference names in the original class file. */
    String ownerName(int reference) {
        return text(ownerOf(reference));
    }

    /** Returns the indexes of the references whose owner, name and descriptor begin with those of any pattern. */
    Set<Integer> findReferencesByPrefix(Member[] patterns) {
        Set<Integer> found = new HashSet<>();
        for (Member pattern : patterns) {
            for (int index = firstReference[pattern.name().charAt(0)]; index != 0; index = nextReference[index]) {
                if (textStartsWith(nameOf(index), pattern.name())
                        && textStartsWith(descriptorOf(index), pattern.descriptor())
                        && textStartsWith(ownerOf(index), pattern.owner())) {
                    found.add(index);
                }
            }
        }
        return found;
    }

    /** Makes an existing reference point to another member of the same kind. */
    void redirect(int index, Member target) {
        redirected.put(index, addClass(target.owner()) << 16 | addNameAndType(target));
    }

    int addText(String text) {
        Integer index = appendedTexts.get(text);
        if (index == null) {
            appended.u1(UTF8).u2(text.length()).bytes(text.getBytes(StandardCharsets.ISO_8859_1));
            index = nextIndex();
            appendedTexts.put(text, index);
        }
        return index;
    }

    int addClass(String name) {
        return add(CLASS, addText(name));
    }

    int addString(String text) {
        return add(STRING, addText(text));
    }

    int addField(Member field) {
        return add(FIELD_REF, addClass(field.owner()), addNameAndType(field));
    }

    int addMethod(Member method) {
        return add(METHOD_REF, addClass(method.owner()), addNameAndType(method));
    }

    int addInterfaceMethod(Member method) {
        return add(INTERFACE_METHOD_REF, addClass(method.owner()), addNameAndType(method));
    }

    /** Writes the class file up to the end of the pool. */
    void writeTo(ByteWriter output) {
        byte[] original = new ByteReader(bytes, 0).bytes(end);
        ByteWriter.setU2(original, START - 2, count);
        for (Map.Entry<Integer, Integer> reference : redirected.entrySet()) {
            ByteWriter.setS4(original, offsets[reference.getKey()], reference.getValue());
        }
        output.bytes(original).bytes(appended.toArray());
    }

    private int addNameAndType(Member member) {
        return add(NAME_AND_TYPE, addText(member.name()), addText(member.descriptor()));
    }

    private int add(int tag, int... fields) {
        appended.u1(tag);
        for (int field : fields) {
            appended.u2(field);
        }
        return nextIndex();
    }

    private int nextIndex() {
        if (count == MAX_COUNT) {
            throw new TooLargeException("the constant pool is full");
        }
        return count++;
    }

    private int ownerOf(int reference) {
        return firstField(firstField(reference));
    }

    private int nameOf(int reference) {
        return firstField(secondField(reference));
    }

    private int descriptorOf(int reference) {
        return secondField(secondField(reference));
    }

    private int firstField(int index) {
        return ByteReader.u2(bytes, offsets[index]);
    }

    private int secondField(int index) {
        return ByteReader.u2(bytes, offsets[index] + 2);
    }
}

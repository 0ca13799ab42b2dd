package dev.decree.hook.bytecode;

import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.util.ArrayList;
import java.util.List;

/** A field or method as a class file refers to it, such as {@code java/lang/Thread}, {@code sleep}, {@code (J)V}. */
record Member(String owner, String name, String descriptor) {
    /** Returns the public static methods of one name. There is at least one. */
    static List<Member> staticMethods(Class<?> owner, String name) {
        List<Member> found = new ArrayList<>();
        for (Method method : owner.getDeclaredMethods()) {
            int modifiers = method.getModifiers();
            if (method.getName().equals(name) && Modifier.isPublic(modifiers) && Modifier.isStatic(modifiers)) {
                found.add(new Member(internalName(owner), name, descriptorOf(method)));
            }
        }
        if (found.isEmpty()) {
            throw new IllegalArgumentException(owner.getName() + " has no public static method " + name);
        }
        return found;
    }

    static String internalName(Class<?> type) {
        return type.getName().replace('.', '/');
    }

    private static String descriptorOf(Method method) {
        StringBuilder descriptor = new StringBuilder("(");
        for (Class<?> parameter : method.getParameterTypes()) {
            descriptor.append(parameter.descriptorString());
        }
        return descriptor
                .append(')')
                .append(method.getReturnType().descriptorString())
                .toString();
    }

    List<Type> parameterTypes() {
        List<Type> types = new ArrayList<>();
        int start = 1;
        while (descriptor.charAt(start) != ')') {
            int last = start;
            while (descriptor.charAt(last) == '[') {
                last++;
            }
            if (descriptor.charAt(last) == 'L') {
                last = descriptor.indexOf(';', last);
            }
            types.add(new Type(descriptor.substring(start, last + 1)));
            start = last + 1;
        }
        return types;
    }

    Type returnType() {
        return new Type(descriptor.substring(descriptor.lastIndexOf(')') + 1));
    }
}

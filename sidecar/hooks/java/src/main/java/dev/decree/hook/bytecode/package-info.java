/**
 * A small editor for class files (JVM specification, chapter 4).
 *
 * <p>The hook uses no bytecode library, because {@code decree dev} builds it with nothing but the user's {@code javac},
 * and JDK 17, 21 and 25 have no such API in common. A library on the boot class path could also hide the application's
 * own version of it.
 *
 * <p>The editor stays small because it only redirects references and inserts calls. It adds
 * no members, so the JVM accepts its output for a class that is already loaded. It adds no local variables, so it never
 * has to infer types or load a class.
 */
package dev.decree.hook.bytecode;

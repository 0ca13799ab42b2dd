/** The rules for the JDK's clocks, generators, collections and executors. */
package dev.decree.hook.jdk;

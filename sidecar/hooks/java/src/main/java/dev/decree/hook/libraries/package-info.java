/** The rules for libraries that have their own executors, timers or generator state. */
package dev.decree.hook.libraries;

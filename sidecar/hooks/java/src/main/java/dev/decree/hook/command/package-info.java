/**
 * A command's clock and random values, and which command the running code works for.
 *
 * <p>The values are a stored format: a replay must give the same ones years later. That includes the names of streams
 * and forks, the {@linkplain dev.decree.hook.command.Role roles} of packages, and the constants of the clock.
 * Generators 1 to 4 have the same values in Java.
 */
package dev.decree.hook.command;

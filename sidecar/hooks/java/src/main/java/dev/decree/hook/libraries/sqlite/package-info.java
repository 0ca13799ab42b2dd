/** Gives SQL's time and random functions in sqlite-jdbc the command's values. */
package dev.decree.hook.libraries.sqlite;

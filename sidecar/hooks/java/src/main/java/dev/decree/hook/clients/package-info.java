/** The rules that make HTTP clients mark each call to an upstream with the command that makes it. */
package dev.decree.hook.clients;

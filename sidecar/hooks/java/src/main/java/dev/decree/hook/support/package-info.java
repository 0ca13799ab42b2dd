/** Utilities that know nothing about commands. */
package dev.decree.hook.support;

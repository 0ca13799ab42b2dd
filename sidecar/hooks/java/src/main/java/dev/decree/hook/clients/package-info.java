/**
 * The rules for a command's outgoing calls. They mark each call to an upstream with its command, route matching URLs to
 * the sidecar, make the reads of a stream repeatable, and report what goes past the sidecar.
 */
package dev.decree.hook.clients;

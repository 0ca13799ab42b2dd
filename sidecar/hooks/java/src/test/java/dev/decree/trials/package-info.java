/**
 * Tests that run applications under the hook, in JVMs of their own, and send them the sidecar's requests. They are
 * outside the hook's package, because the hook does not edit that.
 */
package dev.decree.trials;

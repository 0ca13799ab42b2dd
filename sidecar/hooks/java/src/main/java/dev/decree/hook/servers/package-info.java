/**
 * The rules that make HTTP/1 servers remove the sidecar's header, answer its probe, and run each command in its scope.
 *
 * <p>They apply below the Servlet API, where the header can be removed for good and error pages are still covered.
 */
package dev.decree.hook.servers;

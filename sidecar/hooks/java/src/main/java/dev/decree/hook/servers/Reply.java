package dev.decree.hook.servers;

import dev.decree.hook.command.HookHeader;
import dev.decree.hook.support.Reflect;
import java.nio.charset.StandardCharsets;
import java.util.Map;

/** A response without a body, which the hook sends in place of the application's. */
enum Reply {
    /** Answers the probe. */
    READY(204, "No Content", Map.of(HookHeader.NAME, HookHeader.GENERATORS)),
    /** Refuses the probe or a command after the hook has failed. */
    REFUSED(503, "Service Unavailable", Map.of("content-length", "0"));

    final int status;
    final Map<String, String> headers;
    private final String reason;

    Reply(int status, String reason, Map<String, String> headers) {
        this.status = status;
        this.reason = reason;
        this.headers = headers;
    }

    /** Fills in a response that has the Servlet API's setters. */
    void setOn(Object response) {
        Reflect.call(response, "setStatus", status);
        headers.forEach((name, value) -> Reflect.call(response, "setHeader", name, value));
    }

    /** Returns the last response of a connection, as it is sent. */
    byte[] toBytes() {
        StringBuilder text =
                new StringBuilder("HTTP/1.1 ").append(status).append(' ').append(reason);
        headers.forEach(
                (name, value) -> text.append("\r\n").append(name).append(": ").append(value));
        return text.append("\r\nconnection: close\r\n\r\n").toString().getBytes(StandardCharsets.ISO_8859_1);
    }
}

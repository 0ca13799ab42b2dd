package dev.decree.trials.full;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import dev.decree.trials.support.Programs;
import dev.decree.trials.support.Replica;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import org.junit.jupiter.api.Test;
import org.springframework.http.server.reactive.HttpHandler;
import org.springframework.http.server.reactive.ReactorHttpHandlerAdapter;
import reactor.core.publisher.Mono;
import reactor.netty.http.server.HttpServer;

class WebFluxTest {
    @Test
    void aCommandsRequestIdIsItsPosition() throws Exception {
        try (Replica replica = Replica.of(Program.class)) {
            assertEquals("command-7", replica.body(replica.send("/", Replica.header(7, Replica.LOG_TIME))));
            assertFalse(replica.body(replica.send("/", null)).startsWith("command"));
        }
    }

    static final class Program {
        private Program() {}

        public static void main(String[] arguments) throws IOException {
            HttpHandler sendId = (request, response) -> response.writeWith(
                    Mono.just(response.bufferFactory().wrap(request.getId().getBytes(StandardCharsets.UTF_8))));
            HttpServer server = HttpServer.create().bindAddress(Programs::anyPort);
            Programs.serve(server.handle(new ReactorHttpHandlerAdapter(sendId))
                    .bindNow()
                    .port());
        }
    }
}

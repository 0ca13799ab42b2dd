package dev.decree.trials.support;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.io.BufferedInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/**
 * How a client reads a recorded stream. The scenario gets {@link RoutingContract#url}, and returns the pieces that it
 * has received, followed by {@code end} or {@code error}. It calls {@link #onPiece} for each.
 */
public abstract class StreamContract {
    private static final String GATE = "/pending/first-piece";
    private static final List<String> EVENTS = List.of("data: a\n\n", "id: 2\r\ndata: b\r\n\r\n", "data: c\n\n");

    private final Scenario read;

    protected StreamContract(Scenario read) {
        this.read = read;
    }

    /** Returns what each read gives. The buffer would join whatever the stream reports as available. */
    public static List<String> reads(InputStream body) {
        List<String> pieces = new ArrayList<>();
        byte[] bytes = new byte[1000];
        try (InputStream buffered = new BufferedInputStream(body)) {
            for (int count = buffered.read(bytes); count >= 0; count = buffered.read(bytes)) {
                pieces.add(onPiece(new String(bytes, 0, count, StandardCharsets.UTF_8)));
            }
            pieces.add("end");
        } catch (IOException error) {
            pieces.add("error");
        }
        return pieces;
    }

    /** Tells the test when a piece that names a gate has arrived. */
    public static String onPiece(String piece) {
        if (piece.startsWith(GATE)) {
            Gates.opening(piece.strip()).complete("");
        }
        return piece;
    }

    @ParameterizedTest
    @ValueSource(ints = {1, 7, 1000})
    void eachReadIsOneEventWhateverTheChunks(int chunkSize) throws Exception {
        String response = head("events") + chunks(String.join("", EVENTS) + "rest", chunkSize) + "0\r\n\r\n";
        assertEquals(eventsAnd("rest", "end"), receive((request, output) -> FakeServer.write(output, response)));
    }

    @Test
    void eachReadIsOneLine() throws Exception {
        String response = head("lines") + chunks("{}\n\n[]\r\n", 1000) + "0\r\n\r\n";
        assertEquals(
                List.of("{}\n", "\n", "[]\r\n", "end").toString(),
                receive((request, output) -> FakeServer.write(output, response)));
    }

    @ParameterizedTest
    @ValueSource(ints = {1, 1000})
    void eachReadIsOneFrameOfAtLeastSixteenBytes(int chunkSize) throws Exception {
        List<String> frames = List.of("\0\0\1\4" + "a\n".repeat(128), "\0\0\0\1" + "b".repeat(12), "\0\0");
        String response = head("frames") + chunks(String.join("", frames), chunkSize) + "0\r\n\r\n";
        assertEquals(
                List.of(frames.get(0), frames.get(1), frames.get(2), "end").toString(),
                receive((request, output) -> FakeServer.write(output, response)));
    }

    /** A replay sends everything at once, so the connection breaks before the application has read anything. */
    @Test
    void theErrorOfABrokenStreamFollowsItsLastByte() throws Exception {
        String response = head("events") + chunks(String.join("", EVENTS) + "rest", 9);
        for (int replay = 0; replay < 20; replay++) {
            assertEquals(eventsAnd("rest", "error"), receive((request, output) -> FakeServer.write(output, response)));
        }
    }

    @Test
    void anEventArrivesBeforeTheNextIsSent() throws Exception {
        Replica replica = Replicas.first();
        String gate = GATE + "-" + getClass().getName();
        String pieces = receive((request, output) -> {
            CompletableFuture<?> arrival = replica.send(gate, null);
            FakeServer.write(output, head("events") + chunks(gate + "\n\n", 1000));
            Programs.await(arrival);
            FakeServer.write(output, chunks("data: b\n\n", 1000) + "0\r\n\r\n");
        });
        assertEquals(List.of(gate + "\n\n", "data: b\n\n", "end").toString(), pieces);
    }

    private String receive(FakeServer.Responder responder) throws Exception {
        Replica replica = Replicas.first();
        try (FakeServer sidecar = new FakeServer(responder)) {
            return replica.body(replica.send(replica.request(read.path(), Replica.header(1, Replica.LOG_TIME))
                    .header("url", "https://model.invalid/chat")
                    .header("decree-hook-routes", sidecar.address() + " llm=https://model.invalid")));
        }
    }

    private static String eventsAnd(String... more) {
        List<String> pieces = new ArrayList<>(EVENTS);
        pieces.addAll(List.of(more));
        return pieces.toString();
    }

    private static String head(String unit) {
        return "HTTP/1.1 200 OK\r\nconnection: close\r\ntransfer-encoding: chunked\r\ndecree-stream: " + unit
                + "\r\n\r\n";
    }

    private static String chunks(String text, int size) {
        StringBuilder chunks = new StringBuilder();
        for (int start = 0; start < text.length(); start += size) {
            String chunk = text.substring(start, Math.min(text.length(), start + size));
            chunks.append("%x\r\n%s\r\n".formatted(chunk.length(), chunk));
        }
        return chunks.toString();
    }
}

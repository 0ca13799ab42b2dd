package recipes;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import dev.langchain4j.agent.tool.Tool;
import dev.langchain4j.data.message.ChatMessageDeserializer;
import dev.langchain4j.data.message.ChatMessageSerializer;
import dev.langchain4j.exception.LangChain4jException;
import dev.langchain4j.memory.ChatMemory;
import dev.langchain4j.memory.chat.MessageWindowChatMemory;
import dev.langchain4j.model.openai.OpenAiChatModel;
import dev.langchain4j.model.openai.OpenAiStreamingChatModel;
import dev.langchain4j.service.AiServices;
import dev.langchain4j.service.MemoryId;
import dev.langchain4j.service.SystemMessage;
import dev.langchain4j.service.TokenStream;
import dev.langchain4j.service.UserMessage;
import java.io.IOException;
import java.io.OutputStream;
import java.io.UncheckedIOException;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentSkipListMap;
import java.util.concurrent.Executors;

/** An agent of LangChain4j that keeps each conversation's messages. */
public class Assistant {
    interface Agent {
        @SystemMessage("Be brief.")
        String chat(@MemoryId String name, @UserMessage String message);

        @SystemMessage("Be brief.")
        TokenStream stream(@MemoryId String name, @UserMessage String message);
    }

    static class Tools {
        @Tool("Book a trip to a city.")
        String book(String city) {
            return "booking " + UUID.randomUUID() + " for " + city;
        }
    }

    static final ObjectMapper JSON = new ObjectMapper();

    final Map<String, ChatMemory> conversations = new ConcurrentSkipListMap<>();
    final Agent agent = AiServices.builder(Agent.class)
            .chatModel(OpenAiChatModel.builder()
                    .baseUrl(System.getenv("OPENAI_BASE_URL"))
                    .apiKey(System.getenv("OPENAI_API_KEY"))
                    .modelName("gpt-4o")
                    .build())
            .streamingChatModel(OpenAiStreamingChatModel.builder()
                    .baseUrl(System.getenv("OPENAI_BASE_URL"))
                    .apiKey(System.getenv("OPENAI_API_KEY"))
                    .modelName("gpt-4o")
                    .build())
            .chatMemoryProvider(name -> memory((String) name))
            .tools(new Tools())
            .executeToolsConcurrently()
            .build();

    ChatMemory memory(String name) {
        return conversations.computeIfAbsent(name, unused -> MessageWindowChatMemory.withMaxMessages(100));
    }

    Object respond(String route, JsonNode body) throws IOException {
        if (route.startsWith("POST /chat/")) {
            var name = route.substring("POST /chat/".length());
            return Map.of("answer", agent.chat(name, body.path("message").asText()));
        }
        if (route.equals("POST /restore")) {
            for (var saved : body.properties()) {
                memory(saved.getKey()).add(ChatMessageDeserializer.messagesFromJson(saved.getValue().toString()));
            }
        }
        var state = JSON.createObjectNode();
        for (var conversation : conversations.entrySet()) {
            var messages = ChatMessageSerializer.messagesToJson(conversation.getValue().messages());
            state.set(conversation.getKey(), JSON.readTree(messages));
        }
        return state;
    }

    void stream(String name, String message, HttpExchange exchange) throws IOException {
        exchange.getResponseHeaders().set("Content-Type", "text/event-stream");
        exchange.sendResponseHeaders(200, 0);
        var done = new CompletableFuture<>();
        agent.stream(name, message)
                .onPartialResponse(delta -> send(exchange.getResponseBody(), delta))
                .onCompleteResponse(done::complete)
                .onError(done::completeExceptionally)
                .start();
        done.join();
    }

    static void send(OutputStream events, String delta) {
        try {
            var event = "data: " + JSON.writeValueAsString(Map.of("delta", delta)) + "\n\n";
            events.write(event.getBytes(StandardCharsets.UTF_8));
            events.flush();
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    static void reply(HttpExchange exchange, int status, Object value) throws IOException {
        byte[] response = JSON.writeValueAsBytes(value);
        exchange.getResponseHeaders().set("Content-Type", "application/json");
        exchange.sendResponseHeaders(status, response.length);
        exchange.getResponseBody().write(response);
    }

    public static void main(String[] arguments) throws IOException {
        var assistant = new Assistant();
        int port = Integer.parseInt(System.getenv().getOrDefault("PORT", "8000"));
        var server = HttpServer.create(new InetSocketAddress("127.0.0.1", port), 256);
        server.createContext("/", exchange -> {
            var route = exchange.getRequestMethod() + " " + exchange.getRequestURI().getPath();
            var body = JSON.readTree(exchange.getRequestBody());
            if (route.matches("POST /chat/[^/]+/stream")) {
                assistant.stream(route.split("/")[2], body.path("message").asText(), exchange);
            } else if (route.matches("POST /chat/[^/]+/stop")) {
                // Decree has ended the running turn by the time it delivers this request.
                exchange.sendResponseHeaders(204, -1);
            } else {
                try {
                    reply(exchange, 200, assistant.respond(route, body));
                } catch (LangChain4jException error) {
                    reply(exchange, 500, Map.of("error", "the model did not answer"));
                }
            }
            exchange.close();
        });
        server.setExecutor(Executors.newCachedThreadPool());
        server.start();
    }
}

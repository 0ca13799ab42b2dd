package dev.decree.trials.support.shaded.dev.langchain4j.http.client.sse;

import java.io.IOException;
import java.io.InputStream;

/** Has the name of LangChain4j's parser, which reads a stream to its end. */
public final class DefaultServerSentEventParser {
    public void parse(InputStream body, Runnable onOpen) throws IOException {
        onOpen.run();
        body.readAllBytes();
    }
}

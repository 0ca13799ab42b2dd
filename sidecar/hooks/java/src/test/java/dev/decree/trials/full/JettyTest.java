package dev.decree.trials.full;

import dev.decree.trials.support.AfterResponseContract;
import dev.decree.trials.support.Gates;
import dev.decree.trials.support.HandlerContract;
import dev.decree.trials.support.Jvm;
import dev.decree.trials.support.Programs;
import dev.decree.trials.support.Replica;
import jakarta.servlet.DispatcherType;
import java.io.File;
import java.util.EnumSet;
import java.util.concurrent.CompletableFuture;
import org.eclipse.jetty.ee10.servlet.ServletContextHandler;
import org.eclipse.jetty.io.Content;
import org.eclipse.jetty.server.Handler;
import org.eclipse.jetty.server.Request;
import org.eclipse.jetty.server.Response;
import org.eclipse.jetty.server.Server;
import org.eclipse.jetty.util.Callback;
import org.junit.jupiter.api.Nested;

class JettyTest {
    @Nested
    class Servlets12 extends ServletContract {
        @Override
        protected Replica start() throws Exception {
            return Replica.of(ServletProgram.class);
        }
    }

    @Nested
    class Handlers12 extends AfterResponseContract {
        @Override
        protected Replica start() throws Exception {
            return Replica.of(HandlerProgram.class);
        }
    }

    @Nested
    class NonBlockingHandlers12 extends HandlerContract {
        @Override
        protected Replica start() throws Exception {
            return Replica.of(HandlerProgram.class, "-Dinvocation=NON_BLOCKING");
        }

        @Override
        protected boolean hasWorkerThreads() {
            return false;
        }
    }

    @Nested
    class Version9 extends AfterResponseContract {
        @Override
        protected Replica start() throws Exception {
            String classPath = "target/jetty9/*" + File.pathSeparator + Jvm.TEST_CLASSES;
            return new Replica("-cp", classPath, "src/test/resources/Jetty9Program.java");
        }
    }

    static void serve(Handler handler) throws Exception {
        Server server = new Server(Programs.anyPort());
        server.setHandler(handler);
        server.start();
        Programs.serve(server.getURI().getPort());
    }

    static final class ServletProgram {
        private ServletProgram() {}

        public static void main(String[] arguments) throws Exception {
            ServletContextHandler context = new ServletContextHandler();
            context.addServlet(new ContractServlet(), "/");
            context.addFilter(new ContractFilter(), "/filter/*", EnumSet.of(DispatcherType.REQUEST));
            serve(context);
        }
    }

    static final class HandlerProgram extends Handler.Abstract {
        HandlerProgram() {
            super(InvocationType.valueOf(System.getProperty("invocation", "BLOCKING")));
        }

        public static void main(String[] arguments) throws Exception {
            serve(new HandlerProgram());
        }

        @Override
        public boolean handle(Request request, Response response, Callback callback) {
            Runnable respond = () -> Content.Sink.write(response, true, Programs.values(), callback);
            String path = Request.getPathInContext(request);
            switch (Gates.route(path)) {
                case "/open" -> Content.Sink.write(response, true, Gates.open(path), callback);
                case "/pending" -> Gates.opening(path).thenRun(respond);
                case "/after", "/filter", "/throw" -> {
                    respond.run();
                    Gates.pass(path);
                }
                case "/fetch" -> Content.Sink.write(response, true, Programs.fetch(path), callback);
                case "/headers" ->
                    Content.Sink.write(response, true, request.getHeaders().toString(), callback);
                case "/async" -> CompletableFuture.runAsync(respond);
                default -> Content.Source.consumeAll(request, Callback.from(respond, callback::failed));
            }
            return true;
        }
    }
}

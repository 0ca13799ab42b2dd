package dev.decree.trials.full;

import dev.decree.trials.support.Gates;
import dev.decree.trials.support.Programs;
import jakarta.servlet.AsyncContext;
import jakarta.servlet.http.HttpServlet;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.io.IOException;
import java.util.Collections;

/** The routes of the {@link ServletContract}, and {@code /session}, which responds with a new session's ID. */
final class ContractServlet extends HttpServlet {
    private static final long serialVersionUID = 1;
    private static final String EARLIER_VALUES = "earlier";

    @Override
    protected void service(HttpServletRequest request, HttpServletResponse response) throws IOException {
        String path = request.getRequestURI();
        switch (Gates.route(path)) {
            case "/open" -> response.getWriter().print(Gates.open(path));
            case "/pending" -> completeAtGate(request.startAsync(), path);
            // Jetty loses a timeout that expires before it has stored the scheduled task.
            case "/timeout" -> request.startAsync().setTimeout(2000);
            case "/filter" -> sendEmpty(response);
            case "/after", "/throw" -> {
                sendEmpty(response);
                Gates.pass(path);
            }
            case "/uncompleted" -> {
                completeAtGate(request.startAsync(), path);
                sendEmpty(response);
            }
            case "/fetch" -> response.getWriter().print(Programs.fetch(path));
            case "/headers" -> response.getWriter().print(Collections.list(request.getHeaderNames()));
            case "/session" -> response.getWriter().print(request.getSession().getId());
            case "/async" -> {
                AsyncContext context = request.startAsync();
                context.start(() -> {
                    context.getRequest().setAttribute(EARLIER_VALUES, Programs.values());
                    context.dispatch("/dispatched");
                });
            }
            case "/dispatched" -> response.getWriter().print(Programs.values() + request.getAttribute(EARLIER_VALUES));
            default -> {
                request.getInputStream().readAllBytes();
                response.getWriter().print(Programs.values());
            }
        }
    }

    private static void completeAtGate(AsyncContext context, String path) {
        context.setTimeout(0);
        Gates.opening(path).thenRun(context::complete);
    }

    private static void sendEmpty(HttpServletResponse response) throws IOException {
        response.setContentLength(0);
        response.flushBuffer();
    }
}

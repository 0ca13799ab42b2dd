package dev.decree.trials.full;

import dev.decree.trials.support.Programs;
import jakarta.servlet.AsyncContext;
import jakarta.servlet.http.HttpServlet;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.io.IOException;
import java.util.Collections;

/** The routes of the {@code ServerContract}, and {@code /session}, which responds with a new session's ID. */
final class ContractServlet extends HttpServlet {
    private static final long serialVersionUID = 1;
    private static final String EARLIER_VALUES = "earlier";

    @Override
    protected void service(HttpServletRequest request, HttpServletResponse response) throws IOException {
        switch (request.getRequestURI()) {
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
}

import dev.decree.trials.support.Gates;
import dev.decree.trials.support.Programs;
import java.io.IOException;
import java.util.Collections;
import java.util.List;
import javax.servlet.AsyncContext;
import javax.servlet.DispatcherType;
import javax.servlet.http.HttpServletRequest;
import javax.servlet.http.HttpServletResponse;
import org.eclipse.jetty.server.Request;
import org.eclipse.jetty.server.Server;
import org.eclipse.jetty.server.handler.AbstractHandler;

/**
 * The routes of the servers' contracts on Jetty 9. It runs from source, because Jetty 12 has the same class names.
 */
public final class Jetty9Program extends AbstractHandler {
    public static void main(String[] arguments) throws Exception {
        Server server = new Server(Programs.anyPort());
        server.setHandler(new Jetty9Program());
        server.start();
        Programs.serve(server.getURI().getPort());
    }

    @Override
    public void handle(String path, Request base, HttpServletRequest request, HttpServletResponse response)
            throws IOException {
        base.setHandled(true);
        String route = Gates.route(path);
        if (route.equals("/open")) {
            response.getWriter().print(Gates.open(path));
        } else if (route.equals("/pending")) {
            AsyncContext context = request.startAsync();
            context.setTimeout(0);
            Gates.opening(path).thenRun(context::complete);
        } else if (List.of("/after", "/filter", "/throw").contains(route)) {
            response.getOutputStream().close();
            Gates.pass(path);
        } else if (route.equals("/fetch")) {
            response.getWriter().print(Programs.fetch(path));
        } else if (path.equals("/headers")) {
            response.getWriter().print(Collections.list(request.getHeaderNames()));
        } else if (path.equals("/async") && request.getDispatcherType() == DispatcherType.REQUEST) {
            AsyncContext context = request.startAsync();
            context.start(context::dispatch);
        } else {
            request.getInputStream().readAllBytes();
            response.getWriter().print(Programs.values());
        }
    }
}

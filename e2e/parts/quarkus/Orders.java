package orders;

import io.smallrye.common.annotation.NonBlocking;
import io.smallrye.mutiny.Uni;
import io.smallrye.mutiny.infrastructure.Infrastructure;
import jakarta.ws.rs.GET;
import jakarta.ws.rs.POST;
import jakarta.ws.rs.Path;
import jakarta.ws.rs.core.HttpHeaders;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Random;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.CopyOnWriteArrayList;

/** Creates orders on each kind of thread that Quarkus offers. */
@Path("/")
public class Orders {
    public record Order(UUID id, Instant placed, int discount, String item) {}

    private final Random discounts = new Random();
    private final List<Order> orders = new CopyOnWriteArrayList<>();

    @POST
    @Path("orders/worker")
    public Order onWorker(String item) {
        return place(item);
    }

    @POST
    @Path("orders/event-loop")
    @NonBlocking
    public Order onEventLoop(String item) {
        return place(item);
    }

    @POST
    @Path("orders/mutiny")
    public Uni<Order> afterDelay(String item) {
        return Uni.createFrom()
                .item(item)
                .onItem()
                .delayIt()
                .by(Duration.ofMillis(5))
                .emitOn(Infrastructure.getDefaultWorkerPool())
                .map(this::place);
    }

    @POST
    @Path("orders/future")
    public CompletionStage<Order> inCommonPool(String item) {
        return CompletableFuture.supplyAsync(() -> place(item));
    }

    @POST
    @Path("orders/headers")
    public Order withHeader(HttpHeaders headers) {
        return place("decree-hook: " + headers.getHeaderString("decree-hook"));
    }

    /** A read that draws from the generators that commands use. */
    @GET
    @Path("quote")
    public Order quote() {
        return draft("quote");
    }

    @GET
    @Path("state")
    public List<Order> state() {
        return orders;
    }

    @POST
    @Path("restore")
    public void restore(List<Order> saved) {
        orders.addAll(saved);
    }

    private Order draft(String item) {
        return new Order(UUID.randomUUID(), Instant.now(), discounts.nextInt(), item);
    }

    private Order place(String item) {
        var order = draft(item);
        orders.add(order);
        return order;
    }
}

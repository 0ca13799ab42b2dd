package dev.decree.trials.support;

import static org.junit.jupiter.api.Assertions.assertEquals;

import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

/**
 * What counts as the handler on a server with worker threads. The program has three more routes, each of which sends a
 * whole response and then waits for one of the {@link Gates}:
 *
 * <ul>
 *   <li>{@code /after/GATE} waits in the handler
 *   <li>{@code /filter/GATE} waits in a filter, after the handler has returned
 *   <li>{@code /throw/GATE} waits in the handler, and then throws
 * </ul>
 */
public abstract class AfterResponseContract extends HandlerContract {
    @Override
    protected final boolean hasWorkerThreads() {
        return true;
    }

    @ParameterizedTest
    @ValueSource(strings = {"/after", "/filter", "/throw"})
    void workAfterTheResponseBlocksTheNextCommand(String route) throws Exception {
        String gate = newGate();
        assertEquals(200, send(route + gate, command("- a k 0")).head().status());
        assertBlocked("- b k 20", "a");
        Exchange next = send("/values", command("- b k " + LONG_WAIT));
        open(gate);
        assertEquals(200, next.head().status());
    }

    @ParameterizedTest
    @CsvSource({"/after, 'E '", "/throw, E!"})
    void theTableShowsWhetherAHandlerHasFailedAfterItsResponse(String route, String state) throws Exception {
        String gate = newGate();
        assertEquals(200, send(route + gate, command("- 0.1 k 0")).head().status());
        open(gate);
        awaitRunning();
        assertEquals(state, replica().handlerTable().substring(0, 2));
    }

    @ParameterizedTest
    @ValueSource(strings = {"/after", "/filter"})
    void aClosedConnectionDoesNotEndACallInProgress(String route) throws Exception {
        Exchange exchange = send(route + newGate(), command("- a k 0"));
        exchange.head();
        exchange.close();
        assertBlocked("- b k 100", "a");
    }
}

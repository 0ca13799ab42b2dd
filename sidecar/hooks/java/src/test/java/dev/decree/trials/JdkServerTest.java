package dev.decree.trials;

import dev.decree.trials.support.Replica;
import dev.decree.trials.support.ScenarioServer;
import dev.decree.trials.support.ServerContract;

class JdkServerTest extends ServerContract {
    @Override
    protected Replica start() throws Exception {
        return Replica.of(ScenarioServer.class);
    }
}

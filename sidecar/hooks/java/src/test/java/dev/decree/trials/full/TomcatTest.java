package dev.decree.trials.full;

import static dev.decree.trials.support.Replica.LOG_TIME;
import static dev.decree.trials.support.Replica.header;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.decree.trials.support.Jvm;
import dev.decree.trials.support.Programs;
import dev.decree.trials.support.Replica;
import dev.decree.trials.support.ServerContract;
import org.apache.catalina.Context;
import org.apache.catalina.startup.Tomcat;
import org.junit.jupiter.api.Test;

class TomcatTest extends ServerContract {
    @Override
    protected Replica start() throws Exception {
        return Replica.of(Program.class);
    }

    @Test
    void aSessionIdComesFromTheCommand() throws Exception {
        try (Replica other = start()) {
            other.body(other.send("/session", null));
            assertEquals(
                    post("/session", header(1, LOG_TIME)), other.body(other.send("/session", header(1, LOG_TIME))));
        }
    }

    static final class Program {
        private Program() {}

        public static void main(String[] arguments) throws Exception {
            Tomcat tomcat = new Tomcat();
            tomcat.setBaseDir(Jvm.newDirectory().toString());
            tomcat.setPort(0);
            tomcat.getConnector().setProperty("address", "127.0.0.1");
            Context context = tomcat.addContext("", null);
            Tomcat.addServlet(context, "contract", new ContractServlet()).setAsyncSupported(true);
            context.addServletMappingDecoded("/", "contract");
            tomcat.start();
            Programs.serve(tomcat.getConnector().getLocalPort());
        }
    }
}

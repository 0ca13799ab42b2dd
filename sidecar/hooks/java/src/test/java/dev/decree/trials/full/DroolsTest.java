package dev.decree.trials.full;

import static dev.decree.trials.support.Replica.LOG_TIME;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.decree.trials.support.Replicas;
import dev.decree.trials.support.Scenario;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.drools.core.impl.InternalRuleBase;
import org.drools.ruleunits.impl.sessions.RuleUnitExecutorImpl;
import org.junit.jupiter.api.Test;
import org.kie.api.KieBase;
import org.kie.api.conf.EventProcessingOption;
import org.kie.api.io.ResourceType;
import org.kie.api.runtime.KieSession;
import org.kie.internal.utils.KieHelper;

/** The commands arrive much faster than their log times, as in a replay. */
class DroolsTest {
    private static final String RULES = """
            global java.util.List alerts
            declare Long @role(event) end

            rule "Three payments within a minute" when
                Number(intValue >= 3) from accumulate(Long() over window:time(1m), count(1))
            then
                alerts.add("burst");
            end

            rule "Reminder" timer(int: 10s 10s) when
                String(this == "open")
            then
                alerts.add("reminder");
            end
            """;

    private static final class Engine {
        static final KieBase BASE =
                new KieHelper().addContent(RULES, ResourceType.DRL).build(EventProcessingOption.STREAM);
        static final RuleUnitExecutorImpl UNIT = new RuleUnitExecutorImpl((InternalRuleBase) BASE);
        static final Map<String, KieSession> SESSIONS = new HashMap<>();
    }

    @Test
    void aTimeWindowSlidesOnLogTime() throws Exception {
        Scenario pay = () -> insert("payments", System.currentTimeMillis());
        List<String> alerts = new ArrayList<>();
        for (int second : new int[] {0, 40, 80, 120, 130, 300}) {
            alerts.add(at(second, pay));
        }
        assertEquals(List.of("[]", "[]", "[]", "[]", "[burst]", "[]"), alerts);
    }

    @Test
    void aRulesTimerFiresOnLogTime() throws Exception {
        Scenario tick = () -> insert("reminders", new Object());
        assertEquals("[]", at(0, () -> insert("reminders", "open")));
        assertEquals("[]", at(9, tick));
        assertEquals("[]", Replicas.first().readInReplay(LOG_TIME + 10_000, tick));
        assertEquals("[reminder]", at(10, tick));
        assertEquals("[]", at(19, tick));
        assertEquals("[reminder]", at(20, tick));
    }

    @Test
    void aLaterCommandForAnotherSessionExpiresNothing() throws Exception {
        Scenario pay = () -> insert("slow", System.currentTimeMillis());
        at(0, pay);
        at(1, pay);
        at(1000, () -> insert("fast", System.currentTimeMillis()));
        assertEquals("[burst]", at(2, pay));
    }

    @Test
    void aRuleUnitsWindowSlidesOnLogTime() throws Exception {
        Scenario pay = () -> {
            List<String> alerts = new ArrayList<>();
            Engine.UNIT.getGlobalResolver().setGlobal("alerts", alerts);
            Engine.UNIT.getDefaultEntryPoint().insert(System.currentTimeMillis());
            Engine.UNIT.fireAllRules();
            return alerts;
        };
        assertEquals(List.of("[]", "[]", "[]", "[burst]"), List.of(at(0, pay), at(40, pay), at(80, pay), at(90, pay)));
    }

    private static String at(int second, Scenario scenario) throws Exception {
        return Replicas.first().command(second, LOG_TIME + 1000L * second, scenario);
    }

    private static List<String> insert(String key, Object fact) {
        KieSession session = Engine.SESSIONS.computeIfAbsent(key, unused -> Engine.BASE.newKieSession());
        List<String> alerts = new ArrayList<>();
        session.setGlobal("alerts", alerts);
        session.insert(fact);
        session.fireAllRules();
        return alerts;
    }
}

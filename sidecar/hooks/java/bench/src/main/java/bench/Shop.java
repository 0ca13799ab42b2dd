package bench;

import java.time.Instant;
import java.util.UUID;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.data.jpa.repository.JpaRepository;
import org.springframework.data.jpa.repository.config.EnableJpaRepositories;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestBody;
import org.springframework.web.bind.annotation.RestController;

/** A service on Tomcat, with routes that use Hibernate and H2, and one that only generates values. */
@SpringBootApplication
@EnableJpaRepositories(considerNestedRepositories = true)
@RestController
public class Shop {
    interface Purchases extends JpaRepository<Purchase, UUID> {}

    private final Purchases purchases;

    Shop(Purchases purchases) {
        this.purchases = purchases;
    }

    public static void main(String[] arguments) {
        SpringApplication.run(Shop.class, arguments);
    }

    @PostMapping("/purchases")
    Purchase create(@RequestBody Purchase purchase) {
        return purchases.save(purchase);
    }

    @GetMapping("/purchases/{id}")
    Purchase find(@PathVariable UUID id) {
        return purchases.findById(id).orElseThrow();
    }

    @PostMapping("/quotes")
    Purchase quote(@RequestBody Purchase purchase) {
        purchase.id = UUID.randomUUID();
        purchase.created = Instant.now();
        return purchase;
    }
}

package bench;

import jakarta.persistence.Entity;
import jakarta.persistence.GeneratedValue;
import jakarta.persistence.Id;
import java.time.Instant;
import java.util.UUID;
import org.hibernate.annotations.CreationTimestamp;

/** A row whose key and time Hibernate generates. */
@Entity
public class Purchase {
    @Id
    @GeneratedValue
    public UUID id;

    @CreationTimestamp
    public Instant created;

    public String item;
}

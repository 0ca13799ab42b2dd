# Decides a payment. The sidecar has added input.id and both scores. A score is null if its model failed.
package payments

decision := {
	"id": input.id,
	"outcome": verdict[0],
	"payment": object.filter(input, ["card", "amount", "distanceKm", "online"]),
	"reason": verdict[1],
	"scores": {"fraud": input.fraud, "anomaly": input.anomaly},
}

verdict := ["decline", "invalid payment"] if {
	not valid
} else := ["decline", "likely fraud"] if {
	input.fraud >= 0.9
} else := ["approve", "confirmed by the cardholder"] if {
	is_number(data.confirmed[input.card])
	input.amount <= data.confirmed[input.card]
} else := ["challenge", "possible fraud"] if {
	input.fraud >= 0.3
} else := ["challenge", "unusual payment"] if {
	input.anomaly >= 0.65
} else := ["challenge", "a model is unavailable"] if {
	null in {input.fraud, input.anomaly}
	input.amount > 50
} else := ["approve", "low risk"]

valid if {
	is_string(input.card)
	is_boolean(input.online)
	every quantity in [input.amount, input.distanceKm] {
		is_number(quantity)
		quantity >= 0
		quantity <= 1000000000
	}
}

// Reads a JSON list of conditional writes from standard input, and prints Porcupine's verdict: Ok, Illegal or Unknown.
package main

import (
	"encoding/json"
	"fmt"
	"log"
	"math"
	"os"
	"time"

	"github.com/anishathalye/porcupine"
)

// A call writes Value if its key holds Expected. The empty string is no value.
type call struct {
	Key, Expected, Value string
	Outcome              string // applied, rejected or unknown
	Found                string // what a rejected call was told
	Began, Ended         int64
}

func step(state, input, _ interface{}) (bool, interface{}) {
	held, one := state.(string), input.(call)
	if held == one.Expected {
		return one.Outcome != "rejected", one.Value
	}
	return one.Outcome == "unknown" || (one.Outcome == "rejected" && one.Found == held), held
}

func byKey(history []porcupine.Operation) (parts [][]porcupine.Operation) {
	keys := map[string][]porcupine.Operation{}
	for _, operation := range history {
		key := operation.Input.(call).Key
		keys[key] = append(keys[key], operation)
	}
	for _, part := range keys {
		parts = append(parts, part)
	}
	return parts
}

func main() {
	var calls []call
	if err := json.NewDecoder(os.Stdin).Decode(&calls); err != nil {
		log.Fatal(err)
	}
	var history []porcupine.Operation
	for _, one := range calls {
		if one.Outcome == "unknown" {
			// It may take effect at any later time. After all other calls, that is the same as never.
			one.Ended = math.MaxInt64
		}
		history = append(history, porcupine.Operation{Input: one, Call: one.Began, Return: one.Ended})
	}
	model := porcupine.Model{Partition: byKey, Init: func() interface{} { return "" }, Step: step}
	fmt.Println(porcupine.CheckOperationsTimeout(model, history, 2*time.Minute))
}

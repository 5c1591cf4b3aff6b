// Serves the value of the build argument LANGUAGE.
package main

import (
	"io"
	"log"
	"net/http"
)

var language string

func main() {
	http.HandleFunc("/", func(response http.ResponseWriter, _ *http.Request) {
		io.WriteString(response, language)
	})
	log.Fatal(http.ListenAndServe(":8000", nil))
}

// The Mainstay provider for Terraform and OpenTofu.
package main

import (
	"context"
	"log"

	"github.com/hashicorp/terraform-plugin-framework/providerserver"

	"mainstay/terraform/internal/provider"
)

func main() {
	options := providerserver.ServeOpts{Address: "mainstay.internal/mainstay/mainstay"}
	if err := providerserver.Serve(context.Background(), provider.New, options); err != nil {
		log.Fatal(err)
	}
}

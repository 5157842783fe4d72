// Calls the service `greeter` with gRPC's own balancer, which gets the instances from a control node: for each line of
// input once, with the line as the header `x-user`. Prints the answers, a line each.
//
// The environment has the bootstrap file: GRPC_XDS_BOOTSTRAP_CONFIG.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	_ "google.golang.org/grpc/xds"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

func main() {
	channel, err := grpc.NewClient("xds:///greeter", grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		log.Fatal(err)
	}
	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		fmt.Println(once(channel, lines.Text()))
	}
}

func once(channel *grpc.ClientConn, user string) string {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	ctx = metadata.AppendToOutgoingContext(ctx, "x-user", user)
	answer := &wrapperspb.StringValue{}
	if err := channel.Invoke(ctx, "/demo.Greeter/Hello", wrapperspb.String(""), answer); err != nil {
		log.Print(err)
		return fmt.Sprintf("%q", err.Error())
	}
	return answer.Value
}

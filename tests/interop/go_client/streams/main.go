// Streams of small messages with grpc-go, which sends a frame for each.
//
// Without arguments it serves, and prints its port. With an address it plays two clients: one
// subscribes, and the other cancels streams or leaves them unread. It fails if the subscription ends.
package main

import (
	"context"
	"fmt"
	"log"
	"net"
	"os"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func serve() {
	send := func(_ any, stream grpc.ServerStream) error {
		method, _ := grpc.MethodFromServerStream(stream)
		for {
			// With its tag and length, the message has 8 bytes.
			if err := stream.SendMsg(wrapperspb.String("abcdef")); err != nil {
				return err
			}
			if method == "/test.Streams/Slow" {
				time.Sleep(100 * time.Millisecond)
			}
		}
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	check(err)
	fmt.Println(listener.Addr().(*net.TCPAddr).Port)
	check(grpc.NewServer(grpc.UnknownServiceHandler(send)).Serve(listener))
}

func connect(address string) *grpc.ClientConn {
	client, err := grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()))
	check(err)
	return client
}

func open(ctx context.Context, client *grpc.ClientConn, method string) grpc.ClientStream {
	stream, err := client.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, method)
	check(err)
	check(stream.CloseSend())
	return stream
}

func read(stream grpc.ClientStream, messages int) {
	for range messages {
		check(stream.RecvMsg(new(wrapperspb.StringValue)))
	}
}

func main() {
	if len(os.Args) == 1 {
		serve()
		return
	}

	subscription := open(context.Background(), connect(os.Args[1]), "/test.Streams/Slow")
	go func() {
		for {
			check(subscription.RecvMsg(new(wrapperspb.StringValue)))
		}
	}()

	other := connect(os.Args[1])
	for number := range 200 {
		ctx, cancel := context.WithCancel(context.Background())
		read(open(ctx, other, "/test.Streams/Fast"), 100)
		cancel()
		log.Println("cancelled", number+1)
	}
	for range 32 {
		read(open(context.Background(), other, "/test.Streams/Fast"), 1)
	}
	read(open(context.Background(), connect(os.Args[1]), "/test.Streams/Slow"), 50)
}

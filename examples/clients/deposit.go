// Deposits once with two calls, and prints the reason of a refusal.
package main

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"log"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	bankv1 "example.com/deposit/bank/v1"
)

func main() {
	conn, err := grpc.NewClient("127.0.0.1:7400", grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		log.Fatal(err)
	}
	defer conn.Close()
	accounts := bankv1.NewAccountClient(conn)

	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()

	once := withNewKey(ctx)
	for i := 0; i < 2; i++ {
		balance, err := accounts.Deposit(once, &bankv1.DepositRequest{Account: "gus", Cents: 250})
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(balance.GetCents())
	}

	_, err = accounts.Withdraw(withNewKey(ctx), &bankv1.WithdrawRequest{Account: "gus", Cents: 1_000_000})
	if info := errorInfo(err); info != nil {
		fmt.Println(info.GetDomain(), info.GetReason())
	} else if err != nil {
		log.Fatal("the outcome is unknown: ", err)
	}
}

// withNewKey returns a context whose calls share a random idempotency key.
func withNewKey(ctx context.Context) context.Context {
	key := make([]byte, 16)
	if _, err := rand.Read(key); err != nil {
		log.Fatal(err)
	}
	return metadata.AppendToOutgoingContext(ctx, "afdg-idempotency-key", hex.EncodeToString(key))
}

// errorInfo returns the detail with the error's reason, or nil if there is none.
func errorInfo(err error) *errdetails.ErrorInfo {
	for _, detail := range status.Convert(err).Details() {
		if info, ok := detail.(*errdetails.ErrorInfo); ok {
			return info
		}
	}
	return nil
}

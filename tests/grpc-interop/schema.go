// Prints the schema of gRPC's test service as a FileDescriptorSet. The Go module has no .proto files.
package main

import (
	"log"
	"os"

	tests "google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/types/descriptorpb"
)

func main() {
	service := tests.File_grpc_testing_test_proto
	set := &descriptorpb.FileDescriptorSet{}
	for number := range service.Imports().Len() {
		set.File = append(set.File, protodesc.ToFileDescriptorProto(service.Imports().Get(number)))
	}
	set.File = append(set.File, protodesc.ToFileDescriptorProto(service))
	encoded, err := proto.Marshal(set)
	if err == nil {
		_, err = os.Stdout.Write(encoded)
	}
	if err != nil {
		log.Fatal(err)
	}
}

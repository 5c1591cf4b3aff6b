"""A server of gRPC's reference implementation, with its services for health and reflection."""

import os
from concurrent.futures import ThreadPoolExecutor

import grpc
from grpc_health.v1 import health, health_pb2_grpc
from grpc_reflection.v1alpha import reflection

server = grpc.server(ThreadPoolExecutor())
health_pb2_grpc.add_HealthServicer_to_server(health.HealthServicer(), server)
reflection.enable_server_reflection([health.SERVICE_NAME], server)
server.add_insecure_port("0.0.0.0:" + os.environ["PORT0"])
server.start()
server.wait_for_termination()

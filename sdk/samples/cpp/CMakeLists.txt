cmake_minimum_required(VERSION 4.4)
project(sample CXX)
set(CMAKE_CXX_STANDARD 23)

find_package(Protobuf REQUIRED)
find_package(PkgConfig REQUIRED)
pkg_check_modules(grpc REQUIRED IMPORTED_TARGET grpc++)
find_program(grpc_plugin grpc_cpp_plugin REQUIRED)

# Generate the scheduler's client, and the messages of all files that it imports.
get_filename_component(proto_root ../../../proto ABSOLUTE)
set(protoc ${Protobuf_PROTOC_EXECUTABLE} -I${proto_root})
execute_process(COMMAND_ERROR_IS_FATAL ANY WORKING_DIRECTORY ${CMAKE_BINARY_DIR}
  COMMAND ${protoc} --plugin=protoc-gen-grpc=${grpc_plugin} --grpc_out=. --dependency_out=imports.d
          mezzo/v1/scheduler_service.proto)
file(READ ${CMAKE_BINARY_DIR}/imports.d imports)
string(REGEX MATCHALL "mezzo/v1/[a-z_]+\\.proto" imports "${imports}")
execute_process(COMMAND_ERROR_IS_FATAL ANY COMMAND ${protoc} --cpp_out=${CMAKE_BINARY_DIR} ${imports})
file(GLOB generated ${CMAKE_BINARY_DIR}/mezzo/v1/*.cc)

add_executable(sample main.cc ${generated})
target_include_directories(sample SYSTEM PRIVATE ${CMAKE_BINARY_DIR})
target_link_libraries(sample protobuf::libprotobuf PkgConfig::grpc)

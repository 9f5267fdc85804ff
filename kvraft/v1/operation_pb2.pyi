from google.protobuf import descriptor_pb2 as _descriptor_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Resource(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    RESOURCE_UNSPECIFIED: _ClassVar[Resource]
    RESOURCE_CLUSTER: _ClassVar[Resource]
    RESOURCE_NODE: _ClassVar[Resource]
    RESOURCE_STREAM: _ClassVar[Resource]
    RESOURCE_AUTH: _ClassVar[Resource]
    RESOURCE_ALL_DATA: _ClassVar[Resource]
    RESOURCE_PUSH_FEED: _ClassVar[Resource]
    RESOURCE_CHANGE_FEED: _ClassVar[Resource]

class Access(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    ACCESS_UNSPECIFIED: _ClassVar[Access]
    ACCESS_READ: _ClassVar[Access]
    ACCESS_WRITE: _ClassVar[Access]
    ACCESS_ADMIN: _ClassVar[Access]
    ACCESS_NODE: _ClassVar[Access]

class Space(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    SPACE_UNSPECIFIED: _ClassVar[Space]
    SPACE_GROWS: _ClassVar[Space]
    SPACE_FREES: _ClassVar[Space]
    SPACE_PROTECTS: _ClassVar[Space]
RESOURCE_UNSPECIFIED: Resource
RESOURCE_CLUSTER: Resource
RESOURCE_NODE: Resource
RESOURCE_STREAM: Resource
RESOURCE_AUTH: Resource
RESOURCE_ALL_DATA: Resource
RESOURCE_PUSH_FEED: Resource
RESOURCE_CHANGE_FEED: Resource
ACCESS_UNSPECIFIED: Access
ACCESS_READ: Access
ACCESS_WRITE: Access
ACCESS_ADMIN: Access
ACCESS_NODE: Access
SPACE_UNSPECIFIED: Space
SPACE_GROWS: Space
SPACE_FREES: Space
SPACE_PROTECTS: Space
OPERATION_FIELD_NUMBER: _ClassVar[int]
operation: _descriptor.FieldDescriptor
PART_FIELD_NUMBER: _ClassVar[int]
part: _descriptor.FieldDescriptor
MAX_BYTES_FIELD_NUMBER: _ClassVar[int]
max_bytes: _descriptor.FieldDescriptor
MAY_BE_EMPTY_FIELD_NUMBER: _ClassVar[int]
may_be_empty: _descriptor.FieldDescriptor
NEW_ID_FIELD_NUMBER: _ClassVar[int]
new_id: _descriptor.FieldDescriptor
ZERO_ERROR_FIELD_NUMBER: _ClassVar[int]
zero_error: _descriptor.FieldDescriptor
SINCE_FIELD_NUMBER: _ClassVar[int]
since: _descriptor.FieldDescriptor
EFFECTIVE_SINCE_FIELD_NUMBER: _ClassVar[int]
effective_since: _descriptor.FieldDescriptor
MAX_ITEMS_FIELD_NUMBER: _ClassVar[int]
max_items: _descriptor.FieldDescriptor
CHECKED_ALONE_FIELD_NUMBER: _ClassVar[int]
checked_alone: _descriptor.FieldDescriptor
MAX_VALUES_FIELD_NUMBER: _ClassVar[int]
max_values: _descriptor.FieldDescriptor

class Operation(_message.Message):
    __slots__ = ("owner", "resource", "access", "space", "since", "actor", "party")
    OWNER_FIELD_NUMBER: _ClassVar[int]
    RESOURCE_FIELD_NUMBER: _ClassVar[int]
    ACCESS_FIELD_NUMBER: _ClassVar[int]
    SPACE_FIELD_NUMBER: _ClassVar[int]
    SINCE_FIELD_NUMBER: _ClassVar[int]
    ACTOR_FIELD_NUMBER: _ClassVar[int]
    PARTY_FIELD_NUMBER: _ClassVar[int]
    owner: _containers.RepeatedScalarFieldContainer[str]
    resource: Resource
    access: Access
    space: Space
    since: int
    actor: _containers.RepeatedScalarFieldContainer[str]
    party: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, owner: _Optional[_Iterable[str]] = ..., resource: _Optional[_Union[Resource, str]] = ..., access: _Optional[_Union[Access, str]] = ..., space: _Optional[_Union[Space, str]] = ..., since: _Optional[int] = ..., actor: _Optional[_Iterable[str]] = ..., party: _Optional[_Iterable[str]] = ...) -> None: ...

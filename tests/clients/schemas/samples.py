"""Schemas with every kind of type, random values for them, and the JSON that stands for a deserialized value."""

import base64
import math
import uuid
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from random import Random
from typing import Any

from google.protobuf import json_format
from google.protobuf.descriptor import FieldDescriptor

EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
AVRO = {
    "type": "record",
    "name": "shop.All",
    "fields": [
        {"name": name, "type": kind}
        for name, kind in {
            "int": "int",
            "union": ["null", "boolean", "long", "double", "string", "bytes"],
            "enum": {"type": "enum", "name": "State", "symbols": ["NEW", "PAID"]},
            "fixed": {
                "type": "fixed",
                "name": "Money",
                "size": 16,
                "logicalType": "decimal",
                "precision": 38,
                "scale": 10,
            },
            "map": {"type": "map", "values": {"type": "bytes", "logicalType": "decimal", "precision": 20, "scale": 2}},
            "day": {"type": "int", "logicalType": "date"},
            "at": {"type": "long", "logicalType": "timestamp-micros"},
            "uuid": {"type": "string", "logicalType": "uuid"},
            "children": {"type": "array", "items": "All"},
        }.items()
    ],
}

SCALARS = [
    "double",
    "float",
    "int32",
    "int64",
    "uint32",
    "uint64",
    "sint32",
    "sint64",
    "fixed32",
    "fixed64",
    "sfixed32",
    "sfixed64",
    "bool",
    "string",
    "bytes",
    "State",
]
GOOGLE_TYPES = {
    "calendar_period": "CalendarPeriod",
    "color": "Color",
    "date": "Date",
    "datetime": "DateTime",
    "dayofweek": "DayOfWeek",
    "decimal": "Decimal",
    "expr": "Expr",
    "fraction": "Fraction",
    "interval": "Interval",
    "latlng": "LatLng",
    "money": "Money",
    "month": "Month",
    "phone_number": "PhoneNumber",
    "postal_address": "PostalAddress",
    "quaternion": "Quaternion",
    "timeofday": "TimeOfDay",
}
FIELDS = [
    *(f"{label} {kind}" for kind in SCALARS for label in ["", "optional", "repeated"]),
    *(f"google.type.{name}" for name in GOOGLE_TYPES.values()),
    *(f"google.protobuf.{name}" for name in ["Any", "Struct", "FieldMask", "Int64Value", "BytesValue"]),
    "map<string, int64>",
    "map<sint32, string>",
    "map<bool, State>",
    "All",
]
PROTO = "\n".join(
    [
        'syntax = "proto3";',
        *(f'import "google/type/{file}.proto";' for file in GOOGLE_TYPES),
        *(f'import "google/protobuf/{file}.proto";' for file in ["any", "struct", "field_mask", "wrappers"]),
        "enum State { NEW = 0; PAID = 1; } message Outer { map<string, string> labels = 1; message All {",
        *(f"{kind} field_{number} = {number};" for number, kind in enumerate(FIELDS, 1)),
        "} }",
    ]
)


def text(random: Random) -> str:
    return "".join(random.choices('aZ7 "\\\n\0ř河🌊', k=random.randrange(6)))


def integer(random: Random, bits: int, is_signed: bool = True) -> int:
    low = -(2 ** (bits - 1)) if is_signed else 0
    return random.choice([low, low + 2**bits - 1, 0, low + random.getrandbits(bits), random.randrange(300)])


def avro_value(random: Random, depth: int = 0) -> dict[str, Any]:
    return {
        "int": integer(random, 32),
        "union": random.choice(
            [None, True, integer(random, 64), random.uniform(-1e9, 1e9), text(random), random.randbytes(5)]
        ),
        "enum": random.choice(["NEW", "PAID"]),
        "fixed": Decimal(f"{integer(random, 120)}e-10"),
        "map": {text(random): Decimal(f"{integer(random, 64)}e-2") for _ in range(random.randrange(4))},
        "day": date.fromordinal(random.randrange(1, 3_000_000)),
        "at": EPOCH + timedelta(microseconds=integer(random, 52)),
        "uuid": uuid.UUID(int=random.getrandbits(128)),
        "children": [avro_value(random, depth + 1) for _ in range(random.randrange(3 - depth))],
    }


def avro_json(value: Any) -> Any:
    match value:
        case dict():
            return {name: avro_json(item) for name, item in value.items()}
        case list():
            return [avro_json(item) for item in value]
        case bytes():
            return base64.b64encode(value).decode()
        case Decimal():
            return f"{value:f}"
        case datetime():
            return (value - EPOCH) // timedelta(microseconds=1)
        case date():
            return (value - EPOCH.date()).days
        case uuid.UUID():
            return str(value)
    return value


def scalar(random: Random, field: FieldDescriptor) -> Any:
    if field.enum_type:
        return random.randrange(len(field.enum_type.values) + 1)
    return {
        field.CPPTYPE_INT32: integer(random, 32),
        field.CPPTYPE_UINT32: integer(random, 32, False),
        field.CPPTYPE_INT64: integer(random, 64),
        field.CPPTYPE_UINT64: integer(random, 64, False),
        field.CPPTYPE_FLOAT: random.choice([random.randrange(9999) / 100, -math.inf]),
        field.CPPTYPE_DOUBLE: random.choice([random.uniform(-1e30, 1e30), math.nan]),
        field.CPPTYPE_BOOL: random.random() < 0.5,
        field.CPPTYPE_STRING: random.randbytes(4) if field.type == field.TYPE_BYTES else text(random),
    }[field.cpp_type]


def fill(random: Random, message: Any) -> Any:
    message.SetInParent()
    match message.DESCRIPTOR.name:
        case "Timestamp" | "Duration":
            message.FromNanoseconds(integer(random, 40) * random.choice([1, 1000, 1000_000]))
        case "Struct":
            message.update({text(random): [None, True, 1.5, {"a": text(random)}, []]})
        case "FieldMask":
            message.paths.extend(["order_id", "buyer.first_name"])
        case "Any":
            message.type_url = "type.googleapis.com/" + random.choice(["google.type.Date", "google.protobuf.Duration"])
            message.value = b"\x08\x07"
        case _:
            for field in message.DESCRIPTOR.fields:
                if random.random() < 0.5:
                    fill_field(random, message, field)
    return message


def fill_field(random: Random, message: Any, field: FieldDescriptor) -> None:
    current = getattr(message, field.name)
    if field.message_type and field.message_type.GetOptions().map_entry:
        key, value = field.message_type.fields
        current.update({scalar(random, key): scalar(random, value) for _ in range(3)})
    elif field.message_type:
        fill(random, current)
    elif hasattr(current, "extend"):
        current.extend(scalar(random, field) for _ in range(3))
    else:
        setattr(message, field.name, scalar(random, field))


def protobuf_json(message: Any) -> Any:
    return json_format.MessageToDict(
        message, always_print_fields_with_no_presence=True, preserving_proto_field_name=True
    )


def differences(shown: Any, expected: Any, path: str = "$") -> list[str]:
    if isinstance(shown, dict) and isinstance(expected, dict) and shown.keys() == expected.keys():
        return [found for name in shown for found in differences(shown[name], expected[name], f"{path}.{name}")]
    if isinstance(shown, list) and isinstance(expected, list) and len(shown) == len(expected):
        return [
            found
            for index, item in enumerate(shown)
            for found in differences(item, expected[index], f"{path}[{index}]")
        ]
    # Protobuf's JSON mapping quotes 64-bit integers.
    is_equal = shown == expected or (type(shown) is int and str(shown) == expected)
    return [] if is_equal else [f"{path}: {shown!r} instead of {expected!r}"]

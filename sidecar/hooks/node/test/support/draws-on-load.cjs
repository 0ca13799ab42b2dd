'use strict';

exports.instanceId = crypto.randomUUID();
exports.draw = () => crypto.randomUUID();
